package activation

import (
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/nanos"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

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
	if req.GetAction() == nodev1.ChangeTimerRequest_CANCEL {
		t.replace(c, req.GetName(), nil, nil)
		return
	}
	// Due stays, so the handler sees the time that the occurrence stands for, and a series keeps its times.
	timer = proto.CloneOf(timer)
	timer.Next, timer.Term, timer.Attempts, timer.Reason = nanos.Due(t.a.cfg.Clock()), t.a.leadership.Term(), 0, ""
	t.replace(c, req.GetName(), timer, nil)
}

func (t *timers) checkChange(req *nodev1.ChangeTimerRequest, timer *recordv1.Timer) error {
	a := t.a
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
	case action == nodev1.ChangeTimerRequest_RETRY && timer.GetNext() >= timer.GetDue() && timer.GetAttempts() == 0 && timer.GetDue() > a.cfg.Clock().UnixNano():
		return entity.Errorf(entity.Invalid, `timer %q is not due yet, so there is nothing to retry: "writ timers fire" runs it early`, name)
	}
	return a.checkCapacity()
}
