package sink

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Every commit of an entity holds its whole ledger, so the ledger stays small however many
// entities emit to it.
const (
	pendingMax = 128
	endedMax   = 4
)

// LedgerOf is the ledger in an entity's record, nil if its state is none. It is for operators' views,
// which show no payloads, so it lacks the calls' bodies.
func LedgerOf(rec *recordv1.EntityRecord) (*sinkv1.Ledger, error) {
	l := &sinkv1.Ledger{}
	if rec.GetState().GetType() != string(proto.MessageName(l)) {
		return nil, nil
	}
	if err := proto.Unmarshal(rec.GetState().GetData(), l); err != nil {
		return nil, fmt.Errorf("decode ledger: %w", err)
	}
	for _, call := range l.GetPending() {
		call.Body = nil
	}
	return l, nil
}

// AddCounts is the sum of two counts, each of which may be nil.
func AddCounts(a, b *sinkv1.Counts) *sinkv1.Counts {
	return &sinkv1.Counts{
		Taken: a.GetTaken() + b.GetTaken(), Declined: a.GetDeclined() + b.GetDeclined(),
		Discarded: a.GetDiscarded() + b.GetDiscarded(), Skipped: a.GetSkipped() + b.GetSkipped(),
	}
}

// draft is a copy of a ledger that may be changed. Calls are shared between ledgers: they
// are replaced, never changed.
type draft struct{ *sinkv1.Ledger }

func edit(l *sinkv1.Ledger) draft {
	d := draft{&sinkv1.Ledger{Pending: slices.Clone(l.GetPending()), Ended: slices.Clone(l.GetEnded()), Counts: AddCounts(l.GetCounts(), nil)}}
	for i, call := range d.Ended {
		if hasReason(call) {
			d.Ended[i] = proto.CloneOf(call)
			d.Ended[i].Reason = ""
		}
	}
	return d
}

func hasReason(call *sinkv1.Call) bool { return call.GetReason() != "" }

// HasEndedReasons reports whether a ledger holds the reasons of ended calls, as versions up to 0.3.0
// stored them. Any commit of the ledger removes them.
func HasEndedReasons(l *sinkv1.Ledger) bool { return slices.ContainsFunc(l.GetEnded(), hasReason) }

// pending is a copy of the pending call of an event, or nil. Of calls that share a named key, it
// is the first that is unknown.
func pending(l *sinkv1.Ledger, id string) (found *sinkv1.Call) {
	for _, call := range l.GetPending() {
		if call.GetEventId() == id && found.GetState() != sinkv1.Call_UNKNOWN {
			found = proto.CloneOf(call)
		}
	}
	return found
}

// pendingOf is a copy of the pending call of a row, or a new call. k may be nil.
func pendingOf(l *sinkv1.Ledger, s *nodev1.MetaState, k *sink, row *recordv1.Row) *sinkv1.Call {
	fresh := newCall(s, k, row)
	for _, call := range l.GetPending() {
		// It may have been begun with another connector. Emitters can share a named key.
		if id := call.GetEventId(); sameEmitter(call, fresh) && (id == fresh.GetIdempotencyKey() || id == idOf(s, row)) {
			return proto.CloneOf(call)
		}
	}
	return fresh
}

// newCall names a call as its receiver knows it.
func newCall(s *nodev1.MetaState, k *sink, row *recordv1.Row) *sinkv1.Call {
	call := &sinkv1.Call{
		EventId: idOf(s, row), IdempotencyKey: idempotencyKey(s, row),
		SourceKind: row.GetSource().GetKind(), SourceId: row.GetSource().GetId(), LaneSequence: row.GetLaneSequence(),
	}
	if k != nil && k.promise.SendsKey {
		call.EventId = cmp.Or(call.GetIdempotencyKey(), call.GetEventId())
	}
	return call
}

// guarded reports that to repeat a call blindly could double its effect. Such a call leaves
// the ledger only with its event's mark.
func guarded(call *sinkv1.Call) bool { return call.GetInDoubt() && len(call.GetRequestSha256()) > 0 }

// expendable reports that forgetting a call loses only its count of attempts.
func expendable(call *sinkv1.Call) bool { return !guarded(call) && call.GetUnknownAttempts() == 0 }

func sameEmitter(a, b *sinkv1.Call) bool {
	return a.GetSourceId() == b.GetSourceId() && a.GetSourceKind() == b.GetSourceKind()
}

// hasRoom reports whether keep would succeed.
func (d draft) hasRoom(call *sinkv1.Call) bool {
	return len(d.Pending) < pendingMax || slices.ContainsFunc(d.Pending, func(other *sinkv1.Call) bool { return expendable(other) || sameEmitter(other, call) })
}

// drop removes the pending call of an emitter.
func (d draft) drop(of *sinkv1.Call) {
	d.Pending = slices.DeleteFunc(d.Pending, func(call *sinkv1.Call) bool { return sameEmitter(call, of) })
}

// keep makes a call its emitter's pending one. A full ledger forgets the oldest call that is
// expendable; false: there is none.
func (d draft) keep(call *sinkv1.Call) bool {
	d.drop(call)
	if len(d.Pending) >= pendingMax {
		at := slices.IndexFunc(d.Pending, expendable)
		if at < 0 {
			return false
		}
		d.Pending = slices.Delete(d.Pending, at, at+1)
	}
	d.Pending = append(d.Pending, call)
	return true
}

// end moves a call to the ledger's ended ones, which nothing expires. It drops the call's body and
// its reason, because a receiver's error text may quote personal data.
func (d draft) end(call *sinkv1.Call, state sinkv1.Call_State) {
	d.drop(call)
	call.State, call.NotBefore, call.Revision, call.Body, call.Reason = state, 0, 0, nil, ""
	d.Ended = append(d.Ended[max(0, len(d.Ended)+1-endedMax):], call)
}

// decide ends a call that was taken, or refused for good.
func (d draft) decide(call *sinkv1.Call, state sinkv1.Call_State) {
	call.InDoubt = false
	if state == sinkv1.Call_TAKEN {
		d.Counts.Taken++
	} else {
		d.Counts.Declined++
	}
	d.end(call, state)
}

// Settle writes an operator's verdict on an unknown call into a copy of the ledger. The same
// verdict may be given again.
func Settle(l *sinkv1.Ledger, req *nodev1.SettleCallRequest) (*sinkv1.Ledger, error) {
	if req.GetEraseReasons() {
		return edit(l).Ledger, nil
	}
	call, state := pending(l, req.GetEventId()), req.GetVerdict()
	switch {
	case state != sinkv1.Call_TAKEN && state != sinkv1.Call_OPEN && state != sinkv1.Call_REFUSED:
		return nil, entity.Errorf(entity.Invalid, "the verdict must be TAKEN, OPEN or REFUSED")
	case call == nil || call.GetAttempts() != req.GetAttempts():
		return nil, entity.Errorf(entity.Invalid, "the call of event %.64s has ended, or was tried again: list the unknown calls again", req.GetEventId())
	case call.GetSettled() && call.GetState() == state:
		return l, nil
	case call.GetState() != sinkv1.Call_UNKNOWN:
		return nil, entity.Errorf(entity.Invalid, "the call of event %s is %s: only an unknown one can be settled", call.GetEventId(), call.GetState())
	}
	// A call that is over stays guarded until its mark, so that the verdict is not forgotten.
	call.State, call.Settled, call.NotBefore, call.Reason = state, true, 0, ""
	if state == sinkv1.Call_OPEN {
		call.InDoubt, call.FirstAt, call.LastAt, call.UnknownAttempts, call.Body = false, 0, 0, 0, nil
	}
	d := edit(l)
	d.keep(call)
	return d.Ledger, nil
}
