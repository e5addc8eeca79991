package sink

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/sink/callstate"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// These limits keep a sink's ledger small, no matter how many entities send events to the sink. Its size
// matters because every commit contains the whole ledger.
const (
	maxPending = 128
	// Ended calls that an operator has settled have a limit of their own, because a late result may contradict them.
	maxEnded   = 4
	maxSettled = 32
)

// LedgerOf returns the ledger in an entity's record, or nil if the state has another type. It omits the
// calls' bodies, because operators' views show no payloads.
func LedgerOf(rec *recordv1.EntityRecord) (*sinkv1.Ledger, error) {
	l := &sinkv1.Ledger{}
	if rec.GetState().GetType() != string(proto.MessageName(l)) {
		return nil, nil
	}
	if err := proto.Unmarshal(rec.GetState().GetData(), l); err != nil {
		return nil, fmt.Errorf("decode ledger: %w", err)
	}
	for _, call := range l.GetPending() {
		call.Body, call.Reply = nil, nil
	}
	return l, nil
}

// AddCounts returns the sum of two counts, each of which may be nil.
func AddCounts(a, b *sinkv1.Counts) *sinkv1.Counts {
	return &sinkv1.Counts{
		Taken: a.GetTaken() + b.GetTaken(), Declined: a.GetDeclined() + b.GetDeclined(),
		Discarded: a.GetDiscarded() + b.GetDiscarded(), Skipped: a.GetSkipped() + b.GetSkipped(),
	}
}

// CheckLedger returns the invariant that a change of a ledger violates, or nil.
func CheckLedger(before, after *sinkv1.Ledger) error {
	pending, ended := after.GetPending(), after.GetEnded()
	for i, call := range pending {
		if slices.ContainsFunc(pending[:i], func(other *sinkv1.Call) bool { return emitterOf(call) == emitterOf(other) }) {
			return fmt.Errorf("the emitter of %s has two pending calls", call.GetEventId())
		}
	}
	settled := 0
	for _, call := range ended {
		if len(call.GetBody())+len(call.GetReply()) > 0 || hasReason(call) {
			return fmt.Errorf("the ended call %s keeps a payload or a reason", call.GetEventId())
		}
		if wasSettled(new(loadEnded(call))) {
			settled++
		}
	}
	if len(pending) > maxPending || settled > maxSettled || len(ended)-settled > maxEnded {
		return fmt.Errorf("the ledger is over a limit: %d calls are pending, and %d have ended, of which %d were settled", len(pending), len(ended), settled)
	}
	was, is := before.GetCounts(), after.GetCounts()
	if is.GetTaken() < was.GetTaken() || is.GetDeclined() < was.GetDeclined() || is.GetDiscarded() < was.GetDiscarded() || is.GetSkipped() < was.GetSkipped() {
		return fmt.Errorf("the counts have decreased from {%v} to {%v}", was, is)
	}
	return nil
}

// draft is a modifiable copy of a ledger. It shares its calls with the original, so a call must be replaced
// instead of modified.
type draft struct{ *sinkv1.Ledger }

func edit(l *sinkv1.Ledger) draft {
	d := draft{&sinkv1.Ledger{Pending: slices.Clone(l.GetPending()), Ended: slices.Clone(l.GetEnded()), Counts: AddCounts(l.GetCounts(), nil)}}
	for i, call := range d.Ended {
		if hasReason(call) {
			d.Ended[i] = proto.CloneOf(call)
			d.Ended[i].Reason = lastingReason(new(loadEnded(call)))
		}
	}
	return d
}

func hasReason(ended *sinkv1.Call) bool {
	return ended.GetReason() != "" && ended.GetReason() != lastingReason(new(loadEnded(ended)))
}

// HasEndedReasons reports whether any finished call in the ledger still has its Reason, which may quote the
// receiver's error text. Versions up to 0.3.0 stored that text. The next commit of the ledger removes it.
func HasEndedReasons(l *sinkv1.Ledger) bool { return slices.ContainsFunc(l.GetEnded(), hasReason) }

func loadPending(stored *sinkv1.Call) callstate.Call {
	return callstate.Load(stored, callstate.Pending)
}

func loadEnded(stored *sinkv1.Call) callstate.Call { return callstate.Load(stored, callstate.Ended) }

// anyPending reports whether one of a ledger's pending calls meets a condition.
func anyPending(l *sinkv1.Ledger, meets func(callstate.Call) bool) bool {
	return slices.ContainsFunc(l.GetPending(), func(stored *sinkv1.Call) bool { return meets(loadPending(stored)) })
}

// pendingOf returns the pending call for an event, or a new call if there is none. The sink k may be nil.
func pendingOf(l *sinkv1.Ledger, s *nodev1.MetaState, k *sink, row *recordv1.Row) *callstate.Call {
	stored, direct := storedCall(l, s, k, row), row.GetDirect()
	switch {
	case isNewer(direct, stored, l):
		call := new(loadDirect(direct))
		if stored != nil && stored.GivenUp() && direct.GetAnswer() == nil {
			call.Move(callstate.GiveUp)
		}
		if row.GetSalvaged() == recordv1.Row_ITSELF && call.EventID != call.IdempotencyKey {
			call.EventID = idOf(s, row) // a forced recovery has changed it
		}
		return call
	case stored != nil:
		return stored
	}
	return newCall(s, k, row)
}

// storedCall returns the ledger's pending call for an event, or nil.
func storedCall(l *sinkv1.Ledger, s *nodev1.MetaState, k *sink, row *recordv1.Row) *callstate.Call {
	if len(l.GetPending()) == 0 {
		return nil
	}
	fresh := newCall(s, k, row)
	for _, stored := range l.GetPending() {
		// A stored call's id is either the event's id or the event's idempotency key, depending on the connector
		// that made the first attempt, so accept both. Compare the emitter too, because several emitters can
		// choose the same key.
		if id := stored.GetEventId(); sameEmitter(stored, fresh) && (id == fresh.IdempotencyKey || id == idOf(s, row)) {
			call := new(loadPending(stored))
			// A recovered ledger can hold an earlier event with the same key.
			call.LaneSequence, call.Deadline = row.GetLaneSequence(), row.GetDeadline()
			call.Saga, call.NeedsReply = fresh.Saga, fresh.NeedsReply
			return call
		}
	}
	return nil
}

// newCall returns the ledger entry for a new call that delivers an event. Its EventID is the id by which the
// external system identifies the event.
func newCall(s *nodev1.MetaState, k *sink, row *recordv1.Row) *callstate.Call {
	call := &callstate.Call{
		EventID: idOf(s, row), IdempotencyKey: idempotencyKey(s, row),
		SourceKind: row.GetSource().GetKind(), SourceID: row.GetSource().GetId(), LaneSequence: row.GetLaneSequence(), Deadline: row.GetDeadline(),
		Saga: row.GetRequest().GetSaga() != "", NeedsReply: row.GetRequest().GetNeedsReply(),
	}
	if k != nil && k.promise.SendsKey {
		call.EventID = cmp.Or(call.IdempotencyKey, call.EventID)
	}
	return call
}

// guarded reports whether repeating a call risks a duplicate: the call may already have taken effect, and its
// receiver cannot always recognize a repetition. Such a call is repeated only if sink.repeatable allows it,
// and stays in the sink's ledger until its event is marked as applied.
func guarded(call *callstate.Call) bool { return call.MayHaveEffect() && len(call.RequestSHA256) > 0 }

// keepsDoubt reports whether the ledger must not forget that a call is in doubt. It would then be repeated
// unsafely, or reported as not sent.
func keepsDoubt(call *callstate.Call) bool {
	return guarded(call) || call.MayHaveEffect() && needsProof(call)
}

// needsProof reports whether a call's emitter relies on knowing that it was not sent.
func needsProof(call *callstate.Call) bool { return call.Deadline != 0 || call.Saga }

// expendable reports whether a call can safely be dropped from the ledger, because nothing would be lost but
// its count of attempts. A call that can be given up would lose the time from which that counts.
func expendable(call *callstate.Call) bool {
	concernsOperator := call.Stage() == callstate.Unknown || call.HasVerdict() || call.GivenUp() || call.Repeated()
	return !keepsDoubt(call) && !concernsOperator && call.UnknownAttempts == 0 && call.BeganAt == 0
}

func emitterOf(stored *sinkv1.Call) model.Address {
	return model.To(stored.GetSourceKind(), stored.GetSourceId())
}

func sameEmitter(stored *sinkv1.Call, call *callstate.Call) bool {
	return stored.GetSourceId() == call.SourceID && stored.GetSourceKind() == call.SourceKind
}

// firstExpendable returns the index of the oldest pending call that can be forgotten, or -1.
func (d draft) firstExpendable() int {
	return slices.IndexFunc(d.Pending, func(stored *sinkv1.Call) bool { return expendable(new(loadPending(stored))) })
}

// hasRoom reports whether the ledger has space for call, so that draft.keep would succeed.
func (d draft) hasRoom(call *callstate.Call) bool {
	replaces := func(stored *sinkv1.Call) bool { return sameEmitter(stored, call) }
	return len(d.Pending) < maxPending || slices.ContainsFunc(d.Pending, replaces) || d.firstExpendable() >= 0
}

// drop removes the pending call of an emitter.
func (d draft) drop(of *callstate.Call) {
	d.Pending = slices.DeleteFunc(d.Pending, func(stored *sinkv1.Call) bool { return sameEmitter(stored, of) })
}

// keep stores call in the ledger, in place of any earlier pending call of the same emitter. If the ledger is
// full, keep evicts the oldest call that can safely be forgotten (see expendable). It returns false if there
// is no such call.
func (d draft) keep(call *callstate.Call) bool {
	d.drop(call)
	if len(d.Pending) >= maxPending {
		at := d.firstExpendable()
		if at < 0 {
			return false
		}
		d.Pending = slices.Delete(d.Pending, at, at+1)
	}
	d.Pending = append(d.Pending, call.Store())
	return true
}

// end moves a call that has ended from the ledger's pending calls to its list of ended calls. It drops the call's Body and
// Reason, because they may contain personal data, as a receiver's error text can, and ended calls do not
// expire with time.
func (d draft) end(call *callstate.Call) {
	d.drop(call)
	call.NotBefore, call.Revision = 0, 0
	call.Body, call.Reply = nil, nil
	call.Reason = lastingReason(call)
	limit := maxEnded
	if wasSettled(call) {
		limit = maxSettled
	}
	d.Ended = append(d.Ended, call.Store())
	for i, other := range slices.Backward(d.Ended) {
		if wasSettled(new(loadEnded(other))) != wasSettled(call) {
			continue
		}
		limit--
		if limit < 0 {
			d.Ended = slices.Delete(d.Ended, i, i+1)
		}
	}
}

// wasSettled reports whether an operator has stated the outcome of an attempt at a call.
func wasSettled(call *callstate.Call) bool {
	return call.Repeated() || call.Settled() && call.Attempts > 0
}

// lastingReason returns the part of an expired call's last error that certainly has no personal data.
func lastingReason(call *callstate.Call) string {
	for _, text := range []string{"connection refused", "no such host", "no route to host", "network is unreachable", "timeout", "certificate", "no worker"} {
		if call.Stage() == callstate.Expired && strings.Contains(call.Reason, text) {
			return "its last error was: " + text
		}
	}
	return ""
}

// conclude counts a call that has ended, and moves it to the ledger's list of ended calls.
func (d draft) conclude(call *callstate.Call) {
	switch {
	case call.IsTaken():
		d.Counts.Taken++
	case call.IsDropped():
		d.Counts.Discarded++
	default:
		d.Counts.Declined++
	}
	d.end(call)
}
