package actors

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// The problems that a timer can have. They are labels of a metric, too.
const (
	TimerParked   = "parked"
	TimerLate     = "late"
	TimerRejected = "rejected"
)

const (
	// lateAfter is how long a timer is overdue before that is a problem.
	lateAfter = time.Minute
	// rejectedPrefix begins the reason of a timer whose command was rejected.
	rejectedPrefix = "rejected: "
)

// TimerProblem classifies a timer that needs attention, and is empty for any other. now is in
// Unix nanoseconds.
func TimerProblem(timer *recordv1.Timer, now int64) string {
	switch {
	case timer.GetNext() == 0:
		return TimerParked
	case now-timer.GetDue() > int64(lateAfter):
		return TimerLate
	case strings.HasPrefix(timer.GetReason(), rejectedPrefix):
		return TimerRejected
	}
	return ""
}

// ChangeTimer carries out an operator's change of a timer in a shard that this node leads. It
// returns when the change is committed; a timer that is retried or fired runs after that.
func (r *Runtime) ChangeTimer(ctx context.Context, number uint32, req *nodev1.ChangeTimerRequest) error {
	c := newCall(ctx)
	c.ref, c.work = protoref.Entity(req.GetEntity()), req
	if !validName(c.ref.Tenant, r.cfg.Limits.Name) || !validName(c.ref.Kind, maxKind) || !validName(c.ref.ID, r.cfg.Limits.Name) || !validName(req.GetName(), timerName) {
		return entity.Errorf(entity.Invalid, "give the tenant, kind and id of the entity, and the name of the timer")
	}
	_, err := r.enter(ctx, number, c)
	return err
}

func (a *activation) changeTimer(c *call, req *nodev1.ChangeTimerRequest) {
	timer, err := a.timer(req.GetName())
	if err != nil {
		c.refuse(a.unreadTimer(err))
		return
	}
	if err := a.checkTimerChange(req, timer); err != nil {
		a.refuseForGood(c, err)
		return
	}
	if req.GetAction() == nodev1.ChangeTimerRequest_CANCEL {
		a.replaceTimer(c, req.GetName(), nil, nil)
		return
	}
	// Due stays, so the handler sees the time that the occurrence stands for, and a series keeps its times.
	timer = proto.CloneOf(timer)
	timer.Next, timer.Term, timer.Attempts, timer.Reason = dueAt(a.rt.cfg.Clock()), a.leadership.Term(), 0, ""
	a.replaceTimer(c, req.GetName(), timer, nil)
}

func (a *activation) checkTimerChange(req *nodev1.ChangeTimerRequest, timer *recordv1.Timer) error {
	name, action := req.GetName(), req.GetAction()
	switch {
	case action < nodev1.ChangeTimerRequest_RETRY || action > nodev1.ChangeTimerRequest_CANCEL:
		return entity.Errorf(entity.Invalid, "the action must be RETRY, FIRE or CANCEL")
	case timer == nil:
		return entity.Errorf(entity.Invalid, "%v has no timer %q: it may have fired or been cancelled", a.ref, name)
	case timer.GetSet() != req.GetSet():
		return entity.Errorf(entity.Invalid, "timer %q has fired or was set again since it was listed", name)
	case action == nodev1.ChangeTimerRequest_CANCEL && isSchedule(name) && a.def != nil && a.def.Schedule(a.ref, name) != nil:
		return entity.Errorf(entity.Invalid, "timer %q is a schedule: to stop it, remove its declaration and deploy", name)
	case action == nodev1.ChangeTimerRequest_CANCEL && timer.GetReply() != nil:
		return entity.Errorf(entity.Invalid, `timer %q holds a pending reply, whose command a retry would execute again: "writ timers fire" ends the reply now`, name)
	case action == nodev1.ChangeTimerRequest_RETRY && timer.GetNext() >= timer.GetDue() && timer.GetAttempts() == 0 && timer.GetDue() > a.rt.cfg.Clock().UnixNano():
		return entity.Errorf(entity.Invalid, `timer %q is not due yet, so there is nothing to retry: "writ timers fire" runs it early`, name)
	}
	return a.checkCapacity()
}
