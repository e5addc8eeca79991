package worker

import (
	"errors"

	"writ/base/model"
	"writ/base/workerproto"
	recordv1 "writ/proto/writ/record/v1"
)

func (r *taskRun) sagaInput(s *workerproto.Step) *model.StepInput {
	in := &model.StepInput{Step: s.Saga.Step, Command: r.bytes(s.Message.Data), Refusal: decodeRefusal(s.Saga.Refusal)}
	for _, m := range s.Saga.Inputs {
		in.Messages = append(in.Messages, &recordv1.Payload{Type: m.Type, Data: r.bytes(m.Data)})
	}
	for _, sent := range s.Saga.Results {
		result := model.Result{Refusal: decodeRefusal(sent.Refusal), Body: r.bytes(sent.Body)}
		if m := sent.Reply; m != nil {
			result.Reply = &recordv1.Payload{Type: m.Type, Data: r.bytes(m.Data)}
		}
		in.Results = append(in.Results, result)
	}
	return in
}

func decodeRefusal(r *workerproto.Rejection) *recordv1.Refusal {
	if r == nil {
		return nil
	}
	return &recordv1.Refusal{Code: r.Code, Reason: r.Reason, Message: r.Message, Details: r.Details}
}

// addSaga adds to a result what its handler has asked of sagas. The run may be nil.
func (e *encoder) addSaga(result *workerproto.Result, run *model.SagaRun) {
	if run == nil {
		return
	}
	result.Undo = e.request(run.Undo)
	for _, s := range run.Signals {
		result.Signals = append(result.Signals, workerproto.Signal{Saga: s.Saga, Label: s.Label, Step: s.Step, Message: e.message(s.Message)})
	}
	if n := run.Next; n != nil {
		result.Next = &workerproto.Next{
			Action: workerproto.Actions()[n.Action], Duration: n.Duration.Microseconds(), Then: n.Then, Otherwise: n.Otherwise,
			Reply: e.span(n.Reply), Deadline: n.Deadline.Microseconds(), Label: n.Label,
		}
		for _, r := range n.Requests {
			result.Next.Requests = append(result.Next.Requests, *e.request(&r))
		}
	}
}

func (e *encoder) request(r *model.Request) *workerproto.Request {
	if r == nil {
		return nil
	}
	if r.Message == nil || !r.Message.ProtoReflect().IsValid() {
		e.err = errors.New("it requested a nil message")
		return &workerproto.Request{}
	}
	return &workerproto.Request{
		To: workerproto.Address{Kind: r.Kind, ID: r.ID}, Message: *e.message(r.Message), Key: r.Key, Timeout: r.Timeout.Microseconds(),
		Undo: e.request(r.Undo), UndoStep: r.UndoStep, Harmless: r.Harmless, Irreversible: r.Irreversible,
		OwnUndos: r.OwnUndos, UndoAnyway: r.UndoAnyway, GiveUp: r.GiveUp, Query: r.Query,
	}
}

// sagaStates reads what the node has said about an entity's sagas.
type sagaStates struct{ step *workerproto.Step }

// IsRunning implements model.SagaFinder.
func (s sagaStates) IsRunning(command, label string) (bool, error) {
	name := workerproto.SagaName{Saga: command, Label: label}
	for _, state := range s.step.Sagas {
		if state.SagaName == name {
			return state.Running, nil
		}
	}
	return false, &unknownSagaError{name}
}

// unknownSagaError aborts a handler, which runs again once the node has said whether the saga is running.
type unknownSagaError struct{ name workerproto.SagaName }

func (*unknownSagaError) Error() string { return "the node has not said whether the saga is running" }
