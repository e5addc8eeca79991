package relay

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/actors/entity"
	"writ/actors/internal/ports"
	"writ/internal/util/truncate"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// maxRetryAfter bounds how long a destination may ask a lane to stay away.
const maxRetryAfter = 5 * time.Minute

// Lane is the sending side of one lane. Its relay owns it: nobody else keeps this
// state in memory or proposes a change of the lane's record. A delivery ends so:
//
//	applied ─► send on, and confirm through the log
//	refused ─► confirm what was applied, count the attempt through the log,
//	           pause, send again; too many ─► park
//	skipped ─► note it through the log, send again without the event
//	gap     ─► the destination has lost rows: park
//	trouble ─► pause, send again
//
// Invariants:
//
//   - state.confirmed ≤ acked ≤ state.numbered, and none of them falls.
//   - acked rises only by the destination's answer, and only over rows that were sent.
//   - At most one delivery is under way, and it begins at acked + 1. So no rows
//     overtake others, which a destination could not notice at a change of epoch.
//   - At most one record is in flight. While there is none, state is what the store
//     holds, except that the store may have more rows. So a lane at rest can be
//     forgotten and read again.
//   - Nothing is sent while a decision or an operator's change waits for the log.
type Lane struct {
	to      entity.Ref
	state   laneState // committed
	applied uint64    // the destination has applied up to here

	sending *job // the delivery that is queued or in flight; nil: none

	writing     bool        // a record is in flight
	writeFailed bool        // the relay proposes none of its own until the pause is over
	verdict     *verdict    // nil: none
	changes     []*Change   // of operators, oldest first
	ackedAt     time.Time   // when the last confirmation was proposed
	ackTimer    *time.Timer // nil: no confirmation waits for its time

	pause *pause   // nil: none
	retry *retries // nil: the last delivery succeeded
	busy  bool     // counted in entry.relaying
}

// NewLane returns the lane to a destination, given its stored record, which may be nil.
func NewLane(to entity.Ref, stored *recordv1.Lane) *Lane {
	state := stateOf(stored)
	return &Lane{to: to, state: state, applied: state.acked}
}

// laneState is a lane's record.
type laneState struct {
	numbered uint64
	acked    uint64
	attempts uint32
	status   recordv1.Lane_Status
}

// open reports whether rows of the lane wait to be sent or confirmed.
func (l laneState) open() bool {
	return l.status == recordv1.Lane_ACTIVE && l.numbered > l.acked
}

// IsOpen reports whether a stored lane is active and has unacknowledged events.
func IsOpen(stored *recordv1.Lane) bool { return stateOf(stored).open() }

func stateOf(l *recordv1.Lane) laneState {
	return laneState{l.GetNumbered(), l.GetConfirmed(), l.GetAttempts(), l.GetStatus()}
}

// pause keeps a lane from being sent. Its timer sends it to the relay as a message.
type pause struct {
	lane  *Lane
	timer *time.Timer
	// transient: the way was not open, so the pause ends early when routes change.
	transient bool
}

// retries is what a lane has been through since its last success.
type retries struct {
	delay    backoff.ExponentialBackOff
	failures int // on the way; refusals are counted in the log
	// unknown is when the destination's node first did not know the kind or the
	// event of the next row. Zero: it did.
	unknown time.Time
}

// verdict is what must be in the log before a refused row is sent again.
type verdict struct {
	sequence uint64
	kind     nodev1.Refusal_Kind
	reason   string
	park     bool // at once, without counting
	skip     bool // its destination has skipped it
}

// awaited reports whether the lane stands still until records of it are committed.
func (l *Lane) awaited() bool { return l.verdict != nil || len(l.changes) > 0 }

// quiescent reports whether nothing is to be done in the lane, and nothing under way.
func (l *Lane) quiescent() bool {
	return !l.state.open() && l.applied == l.state.acked && l.sending == nil && !l.writing && !l.awaited()
}

func (l *Lane) endPause() {
	if l.pause != nil {
		l.pause.timer.Stop()
	}
	l.pause, l.writeFailed = nil, false
}

// send queues the next delivery of a lane if there may be one. fresh are rows of the
// lane that have just been committed, if any are at hand.
func (r *relay) send(l *Lane, fresh []*recordv1.Row) {
	if !l.state.open() || l.applied == l.state.numbered || l.sending != nil || l.pause != nil || l.awaited() {
		return
	}
	j := &job{relay: r, lane: l, to: l.to, from: l.applied + 1, attempt: 1 + int(l.state.attempts)}
	if l.retry != nil {
		j.attempt += l.retry.failures
	}
	if len(fresh) == 1 && fresh[0].GetLaneSequence() == j.from && j.from == l.state.numbered && len(fresh[0].GetEvent().GetData()) <= smallLaneBytes {
		j.events = fresh // the common case needs no look into the store
	}
	l.sending = j
	r.sender.queue(j)
}

// sent acts on what became of a delivery.
func (r *relay) sent(j *job) {
	l := j.lane
	l.sending = nil
	l.state.numbered = max(l.state.numbered, j.last) // the store may have rows before the relay hears of them
	var skipped uint64
	if n := j.answer.GetSkipped(); n > l.state.acked && n <= j.last {
		skipped, j.err = unrecordedSkip(r.Store, r.Ref, l.to, n)
	}
	if j.err == nil && !j.answer.GetGap() { // at a gap nothing was taken, whatever the number says
		// Not beyond what was sent: later rows may reuse numbers of before a restore.
		through := min(j.answer.GetApplied(), j.last)
		if skipped != 0 { // its skip must be in the log before it is confirmed, else nobody has counted it
			through = min(through, skipped-1)
		}
		l.applied = max(l.applied, through)
	}
	switch applied := j.answer.GetApplied(); {
	case j.outdated.Load():
	case errors.Is(j.err, errEventGone):
		// A later leader may have confirmed it.
		r.reload(l)
		if l.state.acked < j.from {
			r.decide(l, &verdict{sequence: j.from, park: true, reason: errEventGone.Error()})
		}
	case j.err != nil:
		r.failedTransiently(l, j.err)
	case skipped > l.applied:
		r.decide(l, &verdict{sequence: skipped, skip: true})
	case j.answer.GetRefusal() != nil && applied == l.applied:
		r.refused(l, applied+1, j.answer.GetRefusal())
	case j.answer.GetGap() && applied+1 < j.from:
		r.decide(l, &verdict{sequence: applied + 1, park: true, reason: fmt.Sprintf(
			"the destination has applied only %d events, but had acknowledged %d: it has lost data", applied, j.from-1)})
	case l.applied < j.from:
		r.failedTransiently(l, errors.New("the destination did not apply the events and gave no reason"))
	default: // it may have taken only the first ones
		r.resetRetries(l)
	}
}

// unrecordedSkip is a row that its destination has skipped, if its event is still in
// the outbox: the operator's skip has not reached the lane's own record. 0: it has.
func unrecordedSkip(store ports.Store, source, destination entity.Ref, sequence uint64) (uint64, error) {
	events, err := store.Rows(source, destination, sequence, 1, 0)
	switch {
	case err != nil:
		return 0, fmt.Errorf("read a skipped row: %w", err)
	case len(events) == 0 || events[0].GetLaneSequence() != sequence || events[0].GetEvent() == nil:
		return 0, nil
	}
	return sequence, nil
}

// a transient error says nothing about the row: it costs time, not an attempt.
func (r *relay) failedTransiently(l *Lane, err error) {
	r.retries(l).failures++
	if l.retry.failures == 1 {
		r.cfg.Logger.Debug("a delivery failed with a transient error", r.attr(), slog.Any("error", err))
	}
	var asked time.Duration
	if e, ok := errors.AsType[*entity.Error](err); ok {
		asked = min(e.RetryAfter, maxRetryAfter)
	}
	r.Errors.note(r, l, err)
	r.backOff(l, asked).transient = true
}

func (r *relay) retries(l *Lane) *retries {
	if retry := r.cfg.Retry; l.retry == nil {
		l.retry = &retries{delay: backoff.ExponentialBackOff{
			InitialInterval: retry.First, MaxInterval: retry.Most, Multiplier: 2, RandomizationFactor: retry.Jitter(),
		}}
	}
	return l.retry
}

// backOff pauses a lane for longer than the last time, and at least as long as given.
func (r *relay) backOff(l *Lane, minimum time.Duration) *pause {
	l.endPause()
	p := &pause{lane: l}
	p.timer = time.AfterFunc(max(minimum, r.retries(l).delay.NextBackOff()), func() { r.tell(p) })
	l.pause = p
	return p
}

// resetRetries resets a lane's failure state.
func (r *relay) resetRetries(l *Lane) {
	if l.retry != nil {
		r.Errors.forget(r, l)
		l.retry = nil
	}
}

// refused has the attempt counted, or the lane parked.
func (r *relay) refused(l *Lane, sequence uint64, refusal *nodev1.Refusal) {
	d := &verdict{
		sequence: sequence, kind: refusal.GetKind(),
		reason: truncate.UTF8(refusal.GetKind().String()+": "+refusal.GetReason(), r.cfg.Limits.Text),
	}
	switch refusal.GetKind() {
	case nodev1.Refusal_UNKNOWN_KIND:
		if r.awaitUpgrade(l, d.reason) {
			return
		}
		d.park = true
	case nodev1.Refusal_HOP_LIMIT, nodev1.Refusal_UNKNOWN_EFFECT, nodev1.Refusal_UNDELIVERABLE:
		d.park = true
	case nodev1.Refusal_REJECTED, nodev1.Refusal_PANICKED, nodev1.Refusal_TOO_LARGE, nodev1.Refusal_CRASHED,
		nodev1.Refusal_KIND_UNSPECIFIED:
	}
	r.decide(l, d)
}

// awaitUpgrade has a lane wait, as for a transient error, whose destination's node
// does not know the kind, the event or a field of it: in a rolling upgrade that node
// may be the older one. false: there is nothing to wait for, or it took too long.
func (r *relay) awaitUpgrade(l *Lane, reason string) bool {
	if r.cfg.Registry.Kind(l.to.Kind) == nil && !r.cfg.Sinks.MayBe(l.to.Kind) {
		return false // unknown at both ends: a mistake
	}
	if r.retries(l).unknown.IsZero() {
		l.retry.unknown = time.Now()
		r.cfg.Logger.Warn("the destination's node does not recognize an event: waiting for that node to be upgraded",
			r.attr(), slog.String("destination", l.to.String()), slog.String("reason", reason))
	}
	if time.Since(l.retry.unknown) >= r.cfg.UpgradePatience {
		return false
	}
	r.failedTransiently(l, errors.New(reason))
	return true
}

// decide holds the lane until a decision is in the log.
func (r *relay) decide(l *Lane, d *verdict) {
	r.Errors.forget(r, l) // the log has the reason
	l.verdict = d
	if l.writing {
		r.flushNow()
	}
}
