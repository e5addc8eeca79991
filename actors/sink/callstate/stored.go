package callstate

import (
	"strings"

	"writ/base/record"
	sinkv1 "writ/proto/writ/sink/v1"
)

// List says whether a stored call has ended, which its state alone does not: a refused call can also wait for a replay.
type List bool

// These are the lists of a ledger.
const (
	Pending List = false
	Ended   List = true
)

// Load converts a stored call, which it does not modify. For nil it returns a new call.
func Load(s *sinkv1.Call, from List) Call {
	if s == nil {
		return Call{}
	}
	return Call{
		SourceKind: s.SourceKind, SourceID: s.SourceId, LaneSequence: s.LaneSequence, EventID: s.EventId, IdempotencyKey: s.IdempotencyKey,
		Deadline: s.Deadline, Saga: s.Saga, NeedsReply: s.NeedsReply,
		Attempts: s.Attempts, UnknownAttempts: s.UnknownAttempts, PostponedAttempts: s.PostponedAttempts,
		BeganAt: s.BeganAt, FirstAt: s.FirstAt, LastAt: s.LastAt, NotBefore: s.NotBefore, Revision: s.Revision, Restored: s.Restored,
		RequestSHA256: s.RequestSha256, Body: s.Body, Reply: s.Reply, Status: s.Status, Reason: s.Reason, Replayed: s.Replayed,
		stage: loadStage(s, from), settled: s.Settled, givenUp: s.GivenUp, repeated: s.Repeated, postponed: s.Postponed,
	}
}

func loadStage(s *sinkv1.Call, from List) Stage {
	byDoubt := func(without, with Stage) Stage {
		if s.GetInDoubt() {
			return with
		}
		return without
	}
	hasVerdict := from == Pending && s.GetSettled()
	switch state := s.GetState(); {
	case state == sinkv1.Call_UNKNOWN:
		return Unknown
	case state == sinkv1.Call_DROPPED:
		return byDoubt(Dropped, DroppedInDoubt)
	case state == sinkv1.Call_TAKEN && hasVerdict:
		return Confirmed
	case state == sinkv1.Call_TAKEN:
		return Taken
	case s.GetExpired():
		return Expired
	case state == sinkv1.Call_REFUSED && hasVerdict:
		return Denied
	case state == sinkv1.Call_REFUSED && from == Pending:
		return byDoubt(Refused, RefusedInDoubt)
	case state == sinkv1.Call_REFUSED:
		return byDoubt(Declined, Exhausted)
	case s.GetReason() == record.NoReply:
		return byDoubt(Waiting, Sent)
	case strings.HasPrefix(s.GetReason(), record.NotReturned):
		return byDoubt(Waiting, Overdue)
	}
	return byDoubt(Waiting, InDoubt)
}

// Store returns the call in its stored form. Later changes of the call do not affect the result.
func (c *Call) Store() *sinkv1.Call {
	s := &sinkv1.Call{
		SourceKind: c.SourceKind, SourceId: c.SourceID, LaneSequence: c.LaneSequence, EventId: c.EventID, IdempotencyKey: c.IdempotencyKey,
		Deadline: c.Deadline, Saga: c.Saga, NeedsReply: c.NeedsReply,
		Attempts: c.Attempts, UnknownAttempts: c.UnknownAttempts, PostponedAttempts: c.PostponedAttempts,
		BeganAt: c.BeganAt, FirstAt: c.FirstAt, LastAt: c.LastAt, NotBefore: c.NotBefore, Revision: c.Revision, Restored: c.Restored,
		RequestSha256: c.RequestSHA256, Body: c.Body, Reply: c.Reply, Status: c.Status, Reason: c.Reason, Replayed: c.Replayed,
		State: sinkv1.Call_OPEN, InDoubt: c.MayHaveEffect(), Expired: c.stage == Expired,
		Settled: c.settled, GivenUp: c.givenUp, Repeated: c.repeated, Postponed: c.postponed,
	}
	switch c.stage {
	case Waiting, InDoubt:
	case Sending, Resending, Sent:
		s.InDoubt, s.Reason = true, record.NoReply
	case Overdue:
		if !strings.HasPrefix(c.Reason, record.NotReturned) {
			s.Reason = record.NotReturned + c.Reason
		}
	case Unknown:
		s.State = sinkv1.Call_UNKNOWN
	case Confirmed, Taken:
		s.State = sinkv1.Call_TAKEN
	case Refused, RefusedInDoubt, Denied, Declined, Expired, Exhausted:
		s.State = sinkv1.Call_REFUSED
	case Dropped, DroppedInDoubt:
		s.State = sinkv1.Call_DROPPED
	}
	return s
}
