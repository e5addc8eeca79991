package activation

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/nanos"
	"writ/actors/internal/timerqueue"
	recordv1 "writ/proto/writ/record/v1"
)

// now returns the time, and whether it is only a guess. It asks before and after the reading, because the node
// can become sure or unsure in between.
func (a *activation) now() (now time.Time, guessed bool) {
	guessed, now = a.clockUnsure(), a.cfg.Clock()
	return now, guessed || a.clockUnsure()
}

func (a *activation) clockUnsure() bool { return a.cfg.ClockUnsure != nil && a.cfg.ClockUnsure() }

// errGuessedTime refuses an action that would store a guessed time.
func (a *activation) errGuessedTime(action string) error {
	return entity.Errorf(entity.NotExecuted, "node %s cannot %s until other nodes have confirmed the time: retry with the same key",
		a.cfg.Node, action).Retry(200 * time.Millisecond)
}

// setsDueTime reports whether a handler has set or moved a timer, or deferred a reply.
func (d *decision) setsDueTime() bool {
	return d.planned != nil && d.planned.deferred != nil ||
		slices.ContainsFunc(d.timers, func(c entity.TimerChange) bool { return c.Set != nil || !c.MoveTo.IsZero() })
}

// afterClockJump returns a copy of a timer whose delay has not really passed, because the clock has jumped
// forward since the delay began. The copy is due when the delay ends. For any other timer, it returns nil.
func (t *timers) afterClockJump(timer *recordv1.Timer) *recordv1.Timer {
	cfg := t.a.cfg
	began := cmp.Or(timer.GetSetAt(), timer.GetReply().GetSince())
	firedByOperator := timer.GetNext() < timerqueue.Due(timer)
	if cfg.ClockLag == nil || began == 0 || repeats(timer) || firedByOperator {
		return nil
	}
	lag := cfg.ClockLag(time.Unix(0, began))
	due, now := nanos.Add(timerqueue.Due(timer), lag), cfg.Clock().UnixNano()
	if lag == 0 || due <= now {
		return nil
	}
	return t.dueAgain(timer, due, now)
}

// dueAgain returns a copy of a timer with a due time that was computed from the given reading of the clock.
func (t *timers) dueAgain(timer *recordv1.Timer, due, now int64) *recordv1.Timer {
	timer = proto.CloneOf(timer)
	timer.Next, timer.SetAt, timer.Term = due, now, t.a.leadership.Term()
	clearFailures(timer)
	if timer.GetReply() == nil { // events identify a pending reply by its original deadline
		timer.Due = due
	}
	return timer
}
