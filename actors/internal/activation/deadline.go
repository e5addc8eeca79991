package activation

import (
	"writ/actors/internal/admission"
	"writ/base/model"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// deadlineHandler returns the handler that the kind has defined for the deadline of the pending reply that
// the timer represents. It returns nil if there is no such handler, or if the timer is an ordinary one.
func (a *activation) deadlineHandler(timer *recordv1.Timer) *model.Handler {
	if record.RoleOf("", timer) != record.PendingReply || a.def == nil {
		return nil
	}
	if command := a.def.Command(timer.GetMessage().GetType()); command != nil {
		return command.Deadline
	}
	return nil
}

// fireDeadline runs h, the handler for a deferred reply that has reached its deadline, and completes the
// reply in the same commit. If the handler fails, the reply stays pending and its timer is retried like any
// other. If the reply were completed despite the failure, the handler's compensating actions would never
// happen.
func (t *timers) fireDeadline(c *admission.Call, h *model.Handler, fired *firedTimer) {
	a, d := t.a, t.decisionOf(fired)
	d.from.awaited = &recordv1.Awaited{Kind: a.ref.Kind, Id: a.ref.ID, Timer: fired.name, Deadline: fired.timer.GetDue()}
	err := a.invoke(&d, invocation{
		handler:    h,
		message:    h.Type.New().Interface(), // the handler reads the command from its Pending
		inFlightID: commandInFlight(a.ref, timerCommands+fired.timer.GetMessage().GetType(), fired.name),
	})
	if err == nil {
		err = t.commit(c, &d)
	}
	if err != nil {
		endSpan(d.span, err)
		t.unfired(c, fired, err)
	}
}

// expiring returns the deferred reply whose deadline triggered this handler run. If something else triggered
// the run, it returns the zero namedReply.
func (d *decision) expiring() namedReply {
	if d.fired == nil || record.RoleOf(d.fired.name, d.fired.timer) != record.PendingReply {
		return namedReply{}
	}
	return namedReply{d.fired.name, d.fired.timer}
}

// timeOut completes a reply that has reached its deadline, with its fallback or with REPLY_TIMEOUT.
func (rs *replies) timeOut(d *decision, r namedReply) error {
	return rs.fallBack(d, r, ReplyByDeadline, &model.Rejection{
		Code: model.FailedPrecondition, Reason: model.ReplyTimeout,
		Message: "the reply was not ready by its deadline; the work that the command began may still take effect",
	})
}
