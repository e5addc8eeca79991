package activation

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/internal/base/entityext"
	recordv1 "writ/proto/writ/record/v1"
)

// deadlineHandler returns the handler that the kind has defined for the deadline of the pending reply that
// the timer represents. It returns nil if there is no such handler, or if the timer is an ordinary one.
func (a *activation) deadlineHandler(timer *recordv1.Timer) *entity.Handler {
	if timer.GetReply() == nil || a.def == nil {
		return nil
	}
	if command := a.def.Command(timer.GetMessage().GetType()); command != nil {
		return entityext.Of(command).Deadline
	}
	return nil
}

// fireDeadline runs h, the handler for a deferred reply that has reached its deadline, and completes the
// reply in the same commit. If the handler fails, the reply stays pending and its timer is retried like any
// other. If the reply were completed despite the failure, the handler's compensating actions would never
// happen.
func (t *timers) fireDeadline(c *admission.Call, h *entity.Handler, fired *firedTimer, now time.Time, late int64) {
	a := t.a
	inFlightID := commandInFlight(a.ref, timerCommands+fired.timer.GetMessage().GetType(), fired.name)
	if a.cfg.InFlight.Count(inFlightID) {
		fired.crashed = true
		t.fail(c, fired, now, a.crashReason(), false)
		return
	}
	ctx := entity.NewContext(a.ref, entity.Ref{}, now.UTC())
	ctx.SetDue(time.Unix(0, fired.timer.GetDue()).UTC())
	ctx.SetCaller(&entity.Caller{Timer: fired.name})
	fired.span = t.fireSpan(fired.name, fired.timer)
	from := t.firingOrigin(fired, now)
	from.awaited = &recordv1.Awaited{Kind: a.ref.Kind, Id: a.ref.ID, Timer: fired.name, Deadline: fired.timer.GetDue()}
	a.replies.offer(ctx, from.awaited)

	d := &decision{fired: fired}
	var commit *recordv1.Commit
	err := a.run(d, h, ctx, h.Type.New().Interface(), inFlightID) // the handler reads the command from its Pending
	if err == nil {
		commit, err = a.composeHandled(d, from)
	}
	if size := proto.Size(commit); err == nil && size > a.cfg.Limits.Record {
		err = config.TooLarge("record", "Record", size, a.cfg.Limits.Record)
	}
	if err != nil {
		endSpan(fired.span, err)
		t.unfired(c, fired, now, err)
		return
	}
	t.conclude(c, d, commit, late)
}

// expiring returns the deferred reply whose deadline triggered this handler run. If something else triggered
// the run, it returns the zero namedReply.
func (d *decision) expiring() namedReply {
	if d.fired == nil || d.fired.timer.GetReply() == nil {
		return namedReply{}
	}
	return namedReply{d.fired.name, d.fired.timer}
}

// timeOut completes a reply that has reached its deadline, with its fallback or with REPLY_TIMEOUT.
func (rs *replies) timeOut(d *decision, r namedReply) error {
	return rs.fallBack(d, r, ReplyByDeadline, &entity.Rejection{
		Code: entity.FailedPrecondition, Reason: entity.ReplyTimeout,
		Message: "the reply was not ready by its deadline; the work that the command began may still take effect",
	})
}
