package actors

import (
	"log/slog"
	"time"

	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// This file holds the records that a relay writes about its lanes:
// acknowledgements, refused attempts, parking, and operators' changes. The
// leader commits each of them after the send that it reports and before the
// next send that depends on it.

// written is the commit result of a lane's record.
type written struct {
	lane   *lane
	update *recordv1.LaneUpdate
	err    error
}

// confirmDue says that a lane's next confirmation may be written.
type confirmDue struct{ lane *lane }

// write proposes the next record of a lane, if one is due. Confirmations come first:
// only the first row of a lane can be counted or skipped.
func (r *relay) write(l *lane) {
	switch {
	case l.writing:
	case l.acked > l.state.confirmed && !l.writeFailed:
		r.confirm(l)
	case len(l.changes) > 0:
		r.propose(l, l.changes[0].update)
	case l.decision != nil && l.pause == nil:
		r.settle(l, l.decision)
	}
}

// confirm removes the rows that the destination has applied. A busy lane is
// acknowledged once per interval, unless its rows would fill memory or the
// outbox.
func (r *relay) confirm(l *lane) {
	now := time.Now()
	wait := r.rt.cfg.ConfirmInterval - now.Sub(l.confirmedAt)
	flows := !l.awaited() && l.retry == nil && l.state.attempts == 0 && l.state.open()
	if wait > 0 && flows && l.acked-l.state.confirmed < laneRows && r.entry.pending.Load() < int64(r.rt.cfg.Limits.Outbox/2) {
		if l.confirmDue == nil {
			l.confirmDue = time.AfterFunc(wait, func() { r.rt.send(r.self, confirmDue{l}) })
		}
		return
	}
	l.stopConfirmTimer()
	l.confirmedAt = now
	r.propose(l, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Confirm{Confirm: l.acked}})
}

func (l *lane) stopConfirmTimer() {
	if l.confirmDue != nil {
		l.confirmDue.Stop()
		l.confirmDue = nil
	}
}

// settle proposes a decision.
func (r *relay) settle(l *lane, d *decisionOnRow) {
	switch {
	case l.state.status != recordv1.Lane_ACTIVE || d.sequence <= l.state.confirmed && !d.park:
		l.decision = nil // a record whose commit result was lost has done it
	case d.skip:
		r.propose(l, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Skip{Skip: d.sequence}})
	case d.park || int(l.state.attempts) >= r.most(d):
		park := &recordv1.Park{LaneSequence: d.sequence, Reason: d.reason}
		r.propose(l, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Park{Park: park}})
	default:
		attempt := &recordv1.Attempt{LaneSequence: d.sequence, Count: l.state.attempts + 1, Reason: d.reason}
		r.propose(l, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Attempt{Attempt: attempt}})
	}
}

// most is the number of attempts after which a lane is parked.
func (r *relay) most(d *decisionOnRow) int {
	if d.kind == nodev1.Refusal_CRASHED {
		return r.rt.cfg.MaxCrashes
	}
	return r.rt.cfg.MaxAttempts
}

// propose hands a change of a lane's record to the log.
func (r *relay) propose(l *lane, u *recordv1.LaneUpdate) {
	l.writing = true
	r.records++
	rec := &recordv1.Record{Body: &recordv1.Record_Lane{Lane: &recordv1.LaneUpdate{Source: r.name, Destination: protoref.Of(l.to), Change: u.GetChange()}}}
	then := func(err error) { r.rt.send(r.self, &written{l, u, err}) }
	if l.awaited() {
		r.leadership.Propose(rec, then)
		return
	}
	// An acknowledgement is batched into an entry that is written anyway. If it
	// is lost, the rows are resent and acknowledged again, without effect.
	r.leadership.ProposeWithin(ackBatchDelay, rec, then)
}

// flushNow commits delayed records now: a barrier triggers an entry, which
// includes everything queued.
func (r *relay) flushNow() { r.leadership.Barrier(func(error) {}) }

// written acts on the commit result of a lane's record.
func (r *relay) written(m *written) {
	l := m.lane
	l.writing = false
	r.records--
	switch {
	case len(l.changes) > 0 && l.changes[0].update == m.update:
		r.changed(l, m.err)
	case m.err == nil:
		r.committed(l, m.update)
	case !r.stopped():
		r.rt.log.Debug("a lane update failed", r.attr(), errAttr(m.err))
		r.backOff(l, 0).trouble = true
		l.writeFailed = true
		r.reload(l) // it may have taken effect
	}
	r.step(l)
}

// committed does to a lane what Apply has done to its record.
func (r *relay) committed(l *lane, u *recordv1.LaneUpdate) {
	switch d := l.decision; change := u.GetChange().(type) {
	case *recordv1.LaneUpdate_Confirm:
		r.confirmed(l, change.Confirm)
	case *recordv1.LaneUpdate_Attempt:
		l.state.attempts = change.Attempt.GetCount()
		r.rt.cfg.Metrics.Add(Attempts, d.kind.String(), 1)
		if int(l.state.attempts) < r.most(d) && !r.stopped() { // else settle parks the lane
			l.decision = nil
			r.backOff(l, 0)
		}
	case *recordv1.LaneUpdate_Skip:
		l.state.attempts, l.decision = 0, nil
	case *recordv1.LaneUpdate_Park:
		l.state.status, l.decision = recordv1.Lane_PARKED, nil
		r.rt.cfg.Metrics.Add(Parks, d.kind.String(), 1)
		r.rt.log.Warn("a lane is parked", r.attr(), slog.String("destination", l.to.String()),
			slog.Uint64("row", change.Park.GetLaneSequence()), slog.String("reason", change.Park.GetReason()))
	}
}

// confirmed takes note that rows have left the outbox.
func (r *relay) confirmed(l *lane, through uint64) {
	if through <= l.state.confirmed {
		return
	}
	rows := through - l.state.confirmed
	l.state.confirmed, l.state.attempts, l.acked = through, 0, max(l.acked, through)
	r.entry.pending.Add(-int64(rows))
	r.rt.cfg.Metrics.Add(Confirms, "", int(rows))
}
