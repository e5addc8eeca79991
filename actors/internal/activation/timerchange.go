package activation

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// change carries out an operator's change of a timer.
func (t *timers) change(c *admission.Call, req *nodev1.ChangeTimerRequest) {
	timer, err := t.get(req.GetName())
	if err != nil {
		c.Refuse(t.errUnread(err))
		return
	}
	if err := t.checkChange(req, timer); err != nil {
		t.a.refuseFinally(c, err)
		return
	}
	cancels := req.GetAction() == nodev1.ChangeTimerRequest_CANCEL
	if cancels && record.RoleOf(req.GetName(), timer) != record.PostponedRequest {
		t.replace(c, req.GetName(), nil, nil)
		return
	}
	if req.GetAction() == nodev1.ChangeTimerRequest_RESET {
		t.reset(c, req.GetName(), timer)
		return
	}
	// Make the timer fire now by changing Next, the time of its next attempt. Leave Due as it is, so that the
	// handler sees the original due time, and a repeating timer keeps its schedule.
	timer = proto.CloneOf(timer)
	timer.Next, timer.Term = model.DueNanos(t.a.cfg.Clock()), t.a.leadership.Term()
	clearFailures(timer)
	if cancels { // a postponed request must be answered, so let its destination find it expired
		timer.Request.Deadline = 1
	}
	t.replace(c, req.GetName(), timer, nil)
}

// reset reschedules a repeating timer to its first occurrence after the current time. For a timer that does
// not repeat, it counts the timer's original delay again from now.
func (t *timers) reset(c *admission.Call, name string, timer *recordv1.Timer) {
	now := t.a.cfg.Clock().UnixNano()
	timer = proto.CloneOf(timer)
	// If the timer repeats by the calendar and its start time is in the future, move the start to now. A
	// monthly timer never fires before its start time, so a reset could not otherwise make it fire earlier.
	if calendar := timer.GetCalendar(); calendar.GetStart() > now {
		calendar.Start = now
	}
	due := model.AddNanos(now, time.Duration(timerqueue.Due(timer)-timer.GetSetAt()))
	if repeats(timer) {
		after, err := occurrenceFinder(timer)
		if err != nil {
			c.Refuse(model.Errorf(model.NotExecuted, "timer %q cannot be reset on node %s: %v", name, t.a.cfg.Node, err))
			return
		}
		due = after(now)
	}
	timer = t.dueAgain(timer, due, now)
	clearDelay(timer)
	timer.Set = t.a.current.version + 1
	t.replace(c, name, timer, nil)
}

func (t *timers) checkChange(req *nodev1.ChangeTimerRequest, timer *recordv1.Timer) error {
	a := t.a
	name, action := req.GetName(), req.GetAction()
	role := record.RoleOf(name, timer)
	rules := role.Rules()
	undeclared := role == record.Schedule && (a.def == nil || a.def.Schedule(a.ref, name) == nil)
	switch {
	case action < nodev1.ChangeTimerRequest_RETRY || action > nodev1.ChangeTimerRequest_RESET:
		return model.Errorf(model.Invalid, "the action must be RETRY, FIRE, CANCEL or RESET")
	case timer == nil:
		return model.Errorf(model.Invalid, "%v has no timer %q: it may have fired or been cancelled", a.ref, name)
	case timer.GetSet() != req.GetSet():
		return model.Errorf(model.Invalid, "timer %q has fired or was set again since it was listed", name)
	case action == nodev1.ChangeTimerRequest_CANCEL && !rules.Cancellable && !undeclared,
		action == nodev1.ChangeTimerRequest_FIRE && !rules.Fireable:
		return model.Errorf(model.Invalid, "timer %q holds %s: %s", name, rules.Holds, rules.Instead)
	case action == nodev1.ChangeTimerRequest_RESET && !repeats(timer) && timer.GetSetAt() <= a.cfg.Clock().UnixNano():
		return model.Errorf(model.Invalid,
			`timer %q does not repeat and is not ahead, so it cannot be reset: "writ timers fire" runs it now`, name)
	case action == nodev1.ChangeTimerRequest_RESET && timerqueue.Due(timer) <= a.cfg.Clock().UnixNano():
		return model.Errorf(model.Invalid, "timer %q is already due, and a reset would drop that occurrence", name)
	case action == nodev1.ChangeTimerRequest_RETRY && timer.GetNext() >= timer.GetDue() && timer.GetAttempts() == 0 &&
		timer.GetDue() > a.cfg.Clock().UnixNano():
		return model.Errorf(model.Invalid,
			`timer %q is not due yet, so there is nothing to retry: "writ timers fire" runs it early`, name)
	}
	if action != nodev1.ChangeTimerRequest_CANCEL && a.cfg.ClockIsSuspect() {
		return model.Errorf(model.NotExecuted, "%s", a.cfg.TimersHeld())
	}
	return a.checkCapacity()
}
