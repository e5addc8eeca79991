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

// These limits keep a sink's ledger small, no matter how many entities send events to the sink. Its size
// matters because every commit contains the whole ledger.
const (
	maxPending = 128
	maxEnded   = 4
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
		call.Body = nil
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

// draft is a modifiable copy of a ledger. It shares its calls with the original, so a call must be replaced
// instead of modified.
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

// HasEndedReasons reports whether any finished call in the ledger still has its Reason, which may quote the
// receiver's error text. Versions up to 0.3.0 stored that text. The next commit of the ledger removes it.
func HasEndedReasons(l *sinkv1.Ledger) bool { return slices.ContainsFunc(l.GetEnded(), hasReason) }

// pending returns a copy of the pending call whose event id is id, or nil if there is none. Several calls can
// have the same id if handlers gave their events the same idempotency key. pending then prefers the first one
// whose state is UNKNOWN.
func pending(l *sinkv1.Ledger, id string) (found *sinkv1.Call) {
	for _, call := range l.GetPending() {
		if call.GetEventId() == id && found.GetState() != sinkv1.Call_UNKNOWN {
			found = proto.CloneOf(call)
		}
	}
	return found
}

// pendingOf returns a copy of the ledger's pending call for an event, or a new call if there is none. The
// sink k may be nil.
func pendingOf(l *sinkv1.Ledger, s *nodev1.MetaState, k *sink, row *recordv1.Row) *sinkv1.Call {
	fresh := newCall(s, k, row)
	for _, call := range l.GetPending() {
		// A stored call's id is either the event's id or the event's idempotency key, depending on the connector
		// that made the first attempt, so accept both. Compare the emitter too, because several emitters can
		// choose the same key.
		if id := call.GetEventId(); sameEmitter(call, fresh) && (id == fresh.GetIdempotencyKey() || id == idOf(s, row)) {
			call = proto.CloneOf(call)
			call.LaneSequence = row.GetLaneSequence() // a recovered ledger can hold an earlier event with the same key
			return call
		}
	}
	return fresh
}

// newCall returns the ledger entry for a new call that delivers an event. Its EventId is the id by which the
// external system identifies the event.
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

// guarded reports whether repeating a call risks a duplicate: the call may already have taken effect, and its
// receiver cannot always recognize a repetition. Such a call is repeated only if sink.repeatable allows it,
// and stays in the sink's ledger until its event is marked as applied.
func guarded(call *sinkv1.Call) bool { return call.GetInDoubt() && len(call.GetRequestSha256()) > 0 }

// expendable reports whether a call can safely be dropped from the ledger, because nothing would be lost but
// its count of attempts.
func expendable(call *sinkv1.Call) bool {
	awaitsOrHasVerdict := call.GetState() == sinkv1.Call_UNKNOWN || call.GetSettled() && call.GetState() != sinkv1.Call_OPEN
	return !guarded(call) && call.GetUnknownAttempts() == 0 && !awaitsOrHasVerdict
}

func sameEmitter(a, b *sinkv1.Call) bool {
	return a.GetSourceId() == b.GetSourceId() && a.GetSourceKind() == b.GetSourceKind()
}

// hasRoom reports whether the ledger has space for call, so that draft.keep would succeed.
func (d draft) hasRoom(call *sinkv1.Call) bool {
	return len(d.Pending) < maxPending || slices.ContainsFunc(d.Pending, func(other *sinkv1.Call) bool { return expendable(other) || sameEmitter(other, call) })
}

// drop removes the pending call of an emitter.
func (d draft) drop(of *sinkv1.Call) {
	d.Pending = slices.DeleteFunc(d.Pending, func(call *sinkv1.Call) bool { return sameEmitter(call, of) })
}

// keep stores call in the ledger, in place of any earlier pending call of the same emitter. If the ledger is
// full, keep evicts the oldest call that can safely be forgotten (see expendable). It returns false if there
// is no such call.
func (d draft) keep(call *sinkv1.Call) bool {
	d.drop(call)
	if len(d.Pending) >= maxPending {
		at := slices.IndexFunc(d.Pending, expendable)
		if at < 0 {
			return false
		}
		d.Pending = slices.Delete(d.Pending, at, at+1)
	}
	d.Pending = append(d.Pending, call)
	return true
}

// end moves a call from the ledger's pending calls to its list of ended calls. It drops the call's Body and
// Reason, because they may contain personal data, as a receiver's error text can, and ended calls do not
// expire with time.
func (d draft) end(call *sinkv1.Call, state sinkv1.Call_State) {
	d.drop(call)
	call.State, call.NotBefore, call.Revision, call.Body, call.Reason = state, 0, 0, nil, ""
	d.Ended = append(d.Ended[max(0, len(d.Ended)+1-maxEnded):], call)
}

// decide records that the receiver has accepted or definitively refused a call. It updates the ledger's
// counts, and moves the call to the ledger's list of ended calls.
func (d draft) decide(call *sinkv1.Call, state sinkv1.Call_State) {
	call.InDoubt = false
	if state == sinkv1.Call_TAKEN {
		d.Counts.Taken++
	} else {
		d.Counts.Declined++
	}
	d.end(call, state)
}

// Settle returns a copy of the ledger that records an operator's verdict on a call whose outcome is unknown.
// The verdict says that the receiver has accepted or refused the call, or that it should be sent again.
// Repeating the same verdict changes nothing.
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
	// Record the operator's verdict. If it says that the receiver accepted or refused the call, leave InDoubt
	// set. Otherwise a full ledger could evict the call, and so lose the verdict, before the call's event is
	// marked as applied.
	call.State, call.Settled, call.NotBefore, call.Reason = state, true, 0, ""
	if state == sinkv1.Call_OPEN {
		call.InDoubt, call.FirstAt, call.LastAt, call.UnknownAttempts, call.Body = false, 0, 0, 0, nil
	}
	d := edit(l)
	d.keep(call)
	return d.Ledger, nil
}
