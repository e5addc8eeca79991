package saga

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// These are the limits of sagas. A saga is rewritten at each of its commits, so it must stay small.
const (
	// MaxSteps limits the steps that one saga keeps, and MaxRequests the requests of one step.
	MaxSteps    = 256
	MaxRequests = 64
	// MaxBytes limits the size at which a saga can still continue with another step.
	MaxBytes = 4 << 20
	// MaxStored limits what replies and signals can make of a saga, including its command. One record then holds the
	// saga together with all requests of its step.
	MaxStored = 7 << 20
	// MaxSignals and MaxSignalBytes limit the signals that a saga keeps for later waits. They leave room for steps.
	MaxSignals     = 16
	MaxSignalBytes = MaxBytes / 2
	// MaxOpen limits the open sagas of one entity.
	MaxOpen = 1000
)

// Planner validates what a saga's handlers return, and converts it to the stored form.
type Planner struct {
	Declared *appv1.Saga
	// Call validates and converts a request, without regard to its undo.
	Call func(*model.Request) (*recordv1.SagaCall, error)
}

// Step converts the result of the step with the given original name.
func (p Planner) Step(name string, next *model.Next) (step *recordv1.SagaStep, err error) {
	switch {
	case next == nil:
		return nil, errors.New("it did not say what happens next")
	case next.Label != "" && name != model.FirstStep:
		return nil, errors.New("only the first step can set a label")
	case next.Action != recordv1.SagaStep_REQUEST && len(next.Requests) > 0:
		return nil, errors.New("it cannot make requests while it sleeps, waits or finishes")
	case len(next.Requests) > MaxRequests:
		return nil, model.TooMany("requests", "of a saga's step", len(next.Requests), MaxRequests)
	}
	step = &recordv1.SagaStep{Name: name, Action: next.Action}
	roles := []appv1.Step_Role{appv1.Step_STEP}
	switch {
	case next.Action == recordv1.SagaStep_FINISH:
		return step, nil
	case next.Action == recordv1.SagaStep_WAIT && next.Duration == 0:
	case next.Action != recordv1.SagaStep_REQUEST:
		step.Duration = max(1, int64(next.Duration))
	case len(next.Requests) == 1:
		roles = append(roles, appv1.Step_JOIN)
	default:
		roles[0] = appv1.Step_JOIN
	}
	if step.Then, err = p.Name(next.Then, roles...); err == nil && next.Otherwise != "" {
		step.Otherwise, err = p.Name(next.Otherwise, appv1.Step_RECOVERY)
	}
	for i := range next.Requests {
		request, invalid := p.request(&next.Requests[i], len(next.Requests) == 1)
		step.Requests, err = append(step.Requests, request), cmp.Or(err, invalid)
	}
	return step, err
}

// Name returns the original name of a step, which must have one of the given roles.
func (p Planner) Name(name string, roles ...appv1.Step_Role) (string, error) {
	switch step := model.FindStep(p.Declared, name); {
	case step == nil:
		return "", fmt.Errorf("the saga declares no step %.64q", name)
	case !slices.Contains(roles, step.GetRole()):
		return "", fmt.Errorf("step %q is declared as %v, but is used as %v", name, step.GetRole(), roles[0])
	default:
		return model.OriginalName(step), nil
	}
}

func (p Planner) request(r *model.Request, alone bool) (out *recordv1.SagaRequest, err error) {
	switch {
	case r.Query && (effects(r) != 1 || r.UndoAnyway):
		return nil, fmt.Errorf("its request to %.64s is a query, which has no effect to undo", r.Kind)
	case effects(r) != 1:
		return nil, fmt.Errorf("its request to %.64s must have one undo, or be declared either harmless or irreversible", r.Kind)
	case r.Irreversible && !alone:
		return nil, fmt.Errorf("its request to %.64s is irreversible, so it must be the only one of its step", r.Kind)
	case r.GiveUp && ((!r.Harmless && !r.Query) || r.Timeout == 0):
		return nil, fmt.Errorf("its request to %.64s is to be given up, so it must be harmless and have a timeout", r.Kind)
	case r.UndoAnyway && r.Undo == nil:
		return nil, fmt.Errorf("its request to %.64s is to be undone without an answer, so its undo must be a fixed request", r.Kind)
	}
	out = &recordv1.SagaRequest{Irreversible: r.Irreversible, OwnUndos: r.OwnUndos, UndoAnyway: r.UndoAnyway, GiveUp: r.GiveUp}
	switch out.Call, err = p.Call(r); {
	case err != nil:
	case r.OwnUndos:
		out.Undo = &recordv1.SagaCall{Kind: r.Kind, Id: r.ID}
	case r.UndoStep != "":
		out.UndoStep, err = p.Name(r.UndoStep, appv1.Step_UNDO)
	default:
		out.Undo, err = p.Undo(r.Undo)
	}
	return out, err
}

// effects counts the ways in which a request says what is to be undone.
func effects(r *model.Request) (n int) {
	for _, set := range []bool{r.Undo != nil, r.UndoStep != "", r.OwnUndos, r.Harmless || r.Query, r.Irreversible} {
		if set {
			n++
		}
	}
	return n
}

// Undo converts the request that undoes another. It returns nil for nil.
func (p Planner) Undo(r *model.Request) (*recordv1.SagaCall, error) {
	switch {
	case r == nil:
		return nil, nil
	case r.Query:
		return nil, fmt.Errorf("its request to %.64s is a query, which cannot undo anything", r.Kind)
	case effects(r) > 0 || r.Timeout != 0 || r.GiveUp:
		return nil, fmt.Errorf("its request to %.64s is an undo, which can have a key and no other option", r.Kind)
	}
	return p.Call(r)
}

// Input returns the arguments of a task's handler as that is declared now, which a deploy may have changed.
func Input(declared *appv1.Step, task *Task, command []byte) (*model.StepInput, error) {
	role := declared.GetRole()
	if joins := role == appv1.Step_JOIN && task.Role == appv1.Step_STEP; !joins && (role != task.Role || (role == appv1.Step_STEP && len(task.Messages) != 1)) {
		return nil, fmt.Errorf("it is declared as %v, and had another role when the saga chose it", role)
	}
	in := &model.StepInput{Step: declared.GetName(), Command: command, Refusal: task.Refusal}
	for _, m := range task.Messages {
		data, err := model.ReplyAs(declared.GetInput(), m.GetType(), m.GetData())
		if err != nil {
			return nil, err
		}
		in.Messages = append(in.Messages, &recordv1.Payload{Type: cmp.Or(declared.GetInput(), m.GetType(), model.NoInput), Data: data})
	}
	for _, r := range task.Recovers {
		if call := r.GetCall(); isRefused(call) {
			in.Results = append(in.Results, model.Result{Refusal: call.GetRefusal(), Body: call.GetReply().GetData()})
		} else if call.GetReply().GetType() != "" {
			in.Results = append(in.Results, model.Result{Reply: call.GetReply()})
		} else {
			in.Results = append(in.Results, model.Result{})
		}
	}
	return in, nil
}

// ReadsReply reports whether a handler gets the reply to a call.
func ReadsReply(declared *appv1.Saga, s *recordv1.Saga, at Place) bool {
	reads := func(name string) bool {
		return name != "" && model.FindStep(declared, name).GetInput() != model.NoInput
	}
	step := s.GetSteps()[at.Step]
	return !at.Undo && (reads(step.GetThen()) || reads(step.GetRequests()[at.Position].GetUndoStep()))
}
