package activation

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/saga"
	"writ/actors/internal/admission"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/record"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// This file runs the handlers of sagas. A commit runs at most one. If another can run, the saga's timer is due at once.

// errUnknownStep is the error of a step that this node lacks, probably because a deploy is in progress.
var errUnknownStep = errors.New("this node does not know the saga or its step" + reserveHint)

func (sg *sagas) inFlightID(s *openSaga) string {
	return commandInFlight(sg.a.ref, timerCommands+s.Command, model.OpenSagaPrefix+s.Id)
}

// answered stores the answer that an event brings to a saga.
func (sg *sagas) answered(d *decision, event *recordv1.Row, raw *sinkv1.Answer) error {
	salvaged, chain := d.from.salvaged, d.from.chain
	id, call := event.GetAnswers().GetSaga(), event.GetAnswers().GetCall()
	rec := func(s *openSaga, answer saga.Answer) bool {
		if s.IsMisdirected(call, event.GetSource()) {
			return false
		}
		if salvaged != recordv1.Row_DOUBTED_UNDO { // that doubt ends with the undo's answer
			s.Salvaged = cmp.Or(s.Salvaged, salvaged)
		}
		s.timer.Chain = max(s.timer.GetChain(), chain)
		sg.noteAnswer(s, event, raw)
		return s.Answered(call, answer)
	}
	// Copying and encoding a saga for each answer of a wide join would take time in proportion to the square of its width.
	if timer := sg.a.sharedSaga(model.OpenSagaPrefix+id, len(raw.GetBody())); timer != nil && d.mergeable {
		s := sg.open(timer, d.now)
		if answer, err := sg.readAnswer(s, event, raw); err == nil && s.IsPartial(call, answer) {
			rec(s, answer)
			sg.a.shared.changedInPlace(model.OpenSagaPrefix+id, len(raw.GetBody()))
			d.own = &timerChanges{} // so that the answer's mark joins that record
			return nil
		}
	}
	return sg.receive(d, id, func(s *openSaga) (bool, error) {
		answer, err := sg.readAnswer(s, event, raw)
		return err == nil && rec(s, answer), err
	})
}

// receive lets a function record answers in a saga, and runs the next handler in the same commit. If that fails, it
// stores only the answers, and leaves the handler to the saga's timer, so that the lane moves on. The function reports
// whether the saga still waited for an answer.
func (sg *sagas) receive(d *decision, id string, record func(*openSaga) (bool, error)) error {
	a, unchanged, from := sg.a, *d, d.from
	for failed := false; ; failed = true {
		s, err := sg.load(id)
		if s == nil { // it has ended without the answer
			return err
		}
		if awaited, err := record(s); !awaited {
			return err
		}
		task := s.Advance()
		if task != nil && (failed || a.cfg.InFlight.Crashes(sg.inFlightID(s)) > 0) {
			s.Failed()
			task = nil
		}
		if err := sg.decide(d, s, task, from.parent); err == nil || task == nil || mustWait(err) {
			return err
		}
		*d = unchanged
	}
}

// fire continues a saga whose timer is due.
func (sg *sagas) fire(c *admission.Call, fired *firedTimer) {
	s, err := sg.load(fired.timer.GetSaga().GetId())
	if err != nil {
		c.Refuse(err)
		return
	}
	task := s.Advance()
	if len(s.Withdrawn) > 0 { // commit that first, because a handler that fails would lose it
		task = nil
	}
	d := sg.a.newDecision()
	if err = sg.decide(&d, s, task, nil); err == nil {
		d.fired = fired
		err = sg.a.timers.commit(c, &d)
	}
	switch {
	case err == nil:
	case task == nil || mustWait(err):
		c.Refuse(err)
	default:
		fired.now = time.Unix(0, s.Now)
		sg.fail(c, fired, err)
	}
}

// fail counts a failed run of a saga's handler like that of any timer, and stops the saga's deadline.
func (sg *sagas) fail(c *admission.Call, fired *firedTimer, why error) {
	s, err := sg.load(fired.timer.GetSaga().GetId())
	if err != nil {
		c.Refuse(err)
		return
	}
	s.Now = fired.now.UnixNano()
	if s.Advance() == nil {
		c.Refuse(model.Errorf(model.NotExecuted, "%v", why))
		return
	}
	s.Failed()
	fired.timer = s.timer
	if t := &sg.a.timers; errors.Is(why, errUnknownStep) {
		t.awaitUpgrade(c, fired, why.Error())
	} else {
		t.fail(c, fired, why.Error(), t.attemptsAfter(why))
	}
}

// decide runs a task, unless that is nil, and composes the decision that stores the saga.
func (sg *sagas) decide(d *decision, s *openSaga, task *saga.Task, parent *recordv1.EventId) error {
	d.now, d.from = time.Unix(0, s.Now).UTC(), sg.origin(s, parent, s.Earliest)
	if task != nil {
		occurrence := s.Occurrence(task)
		if err := sg.run(d, s, task); err != nil {
			sg.a.countFailure(nodev1.Series_STEPS, observe.Key{Name: s.Command, Part: task.Step}, err)
			return err
		}
		d.from = sg.origin(s, parent, s.Earliest) // the step may have ended a sleep
		if len(d.emitted)+len(d.timers) > 0 {
			d.from.cause = record.Cause(s.Cause, 0, "step", task.Step, strconv.Itoa(occurrence))
		}
	}
	if d.from.cause == nil {
		d.from.awaited = nil // nothing inherits it, so save the lookup
	}
	if err := sg.store(d, s, parent); err != nil {
		return err
	}
	if d.deleted && saga.IsOpen(s.Saga) {
		return sg.a.handlerFailed("step %q deleted the entity, which only a saga's last handler can do", task.Step)
	}
	return sg.a.compose(d)
}

// run runs a task's handler, and reports its result to the saga.
func (sg *sagas) run(d *decision, s *openSaga, task *saga.Task) error {
	a, declared := sg.a, model.FindStep(s.declared, task.Step)
	if declared == nil {
		return fmt.Errorf("step %q: %w", task.Step, errUnknownStep)
	}
	a.handlerName, a.stepName = s.Command, task.Step
	// A worker cannot tell a field that a deploy or a rollback has removed from one that it does not know yet.
	command, err := a.withoutRemoved(a.def.Command(s.Command), s.timer.GetMessage().GetData(), new(bool))
	if err != nil {
		return err
	}
	input, err := saga.Input(declared, task, command)
	if err != nil {
		return sg.invalid(task.Step, err)
	}
	inv := invocation{handler: s.handler, message: s.handler.Type.New().Interface(), inFlightID: sg.inFlightID(s), step: input}
	if task.From != nil {
		inv.emitter = model.Ref{Tenant: a.ref.Tenant, Kind: task.From.GetKind(), ID: task.From.GetId()}
	}
	if err = a.invoke(d, inv); err == nil {
		result := d.saga
		d.saga = nil
		if d.deleted { // nothing is left that a handler could correct
			s.Abandoned = ""
		}
		return sg.invalid(task.Step, a.blameWorker(sg.accept(s, task, result)))
	}
	if rejection, ok := errors.AsType[*model.Rejection](err); ok && task.Role < appv1.Step_UNDONE {
		why, err := a.storedRefusal(rejection)
		s.Rejected(task, why)
		return err
	}
	if e, _ := errors.AsType[*model.Error](err); asksToWait(e) {
		s.Postpone(e.RetryAfter)
		return nil
	}
	return err
}

// accept reports the result of a successful handler to its saga.
func (sg *sagas) accept(s *openSaga, task *saga.Task, run *model.SagaRun) (err error) {
	switch {
	case run == nil:
		return model.ErrIgnored
	case len(run.Signals) > 0:
		return errors.New("a step cannot signal or cancel a saga; to undo its own, it rejects")
	case (task.Role >= appv1.Step_UNDO && run.Next != nil) || (task.Role != appv1.Step_UNDO && run.Undo != nil):
		return fmt.Errorf("its result is not that of a handler with the role %v", task.Role)
	case task.Role >= appv1.Step_UNDONE:
		s.End()
		return nil
	case task.Role == appv1.Step_UNDO:
		call, err := sg.planner(s).Undo(run.Undo)
		s.PlannedUndo(call)
		return err
	}
	if err = sg.stepped(s, task.Step, run.Next, 0); err == nil && run.Next.Reply != nil {
		s.reply, err = sg.a.encodeReply(run.Next.Reply)
	}
	return err
}

// stepped appends a step to a saga. The time limit applies unless it is 0 or the step sets one.
func (sg *sagas) stepped(s *openSaga, name string, next *model.Next, timeLimit time.Duration) error {
	step, err := sg.planner(s).Step(name, next)
	if err != nil {
		return err
	}
	if next.Deadline != 0 {
		timeLimit = max(next.Deadline, 1)
	}
	if next.Reply != nil && next.Action != recordv1.SagaStep_FINISH && s.RequestedBy != nil {
		sg.warnOfEarlyReply(s)
	}
	s.Stepped(step, timeLimit)
	if !saga.IsOpen(s.Saga) {
		return nil
	}
	if len(s.Steps) > saga.MaxSteps {
		return model.TooMany("steps with something to undo", "of a saga", len(s.Steps), saga.MaxSteps)
	}
	if size := proto.Size(s.Saga); size > saga.MaxBytes {
		return model.OverLimit("saga", "of a saga", size, saga.MaxBytes)
	}
	return nil
}

// invalid turns an error in a step's result into the failure of its handler. It keeps nil, and errors with a reason.
func (sg *sagas) invalid(step string, err error) error {
	if err == nil || model.ReasonOf(err) != "" {
		return err
	}
	return sg.a.handlerFailed("step %q: %v", step, err)
}
