package remote

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/workerproto"
	recordv1 "writ/proto/writ/record/v1"
)

func encodeSagaInput(f *workerproto.Frame, in *model.StepInput) *workerproto.SagaInput {
	if in == nil {
		return nil
	}
	out := &workerproto.SagaInput{Step: in.Step, Refusal: encodeRefusal(in.Refusal)}
	for _, m := range in.Messages {
		out.Inputs = append(out.Inputs, f.AddMessage(m.GetType(), m.GetData()))
	}
	for _, r := range in.Results {
		result := workerproto.RequestResult{Refusal: encodeRefusal(r.Refusal), Body: f.Add(r.Body)}
		if r.Reply != nil {
			result.Reply = new(f.AddMessage(r.Reply.GetType(), r.Reply.GetData()))
		}
		out.Results = append(out.Results, result)
	}
	return out
}

func encodeRefusal(r *recordv1.Refusal) *workerproto.Rejection {
	if r == nil {
		return nil
	}
	return &workerproto.Rejection{Code: r.GetCode(), Reason: r.GetReason(), Message: r.GetMessage(), Details: r.GetDetails()}
}

// maxSagaQuestions limits the sagas and labels about which a handler asks, because each costs a round trip.
const maxSagaQuestions = 64

// addSaga tells the handler of the task's first message whether a saga is running.
func (t *task) addSaga(c *model.Run, name workerproto.SagaName) error {
	switch {
	case slices.ContainsFunc(t.sagas, func(s workerproto.SagaState) bool { return s.SagaName == name }):
		return errors.New("the worker asked about a saga whose state it had got")
	case len(t.sagas) == maxSagaQuestions:
		return model.TooMany("sagas about which a worker asks for one message", "of a worker's reads", len(t.sagas)+1, maxSagaQuestions)
	}
	running, err := c.IsSagaRunning(name.Saga, name.Label)
	t.sagas = append(t.sagas, workerproto.SagaState{SagaName: name, Running: running})
	size := len(name.Label) + stepOverhead
	t.pendingBytes, t.extraBytes = t.pendingBytes+size, t.extraBytes+size
	return cmp.Or(err, t.fit(nil))
}

// continueSaga copies the result of a saga's handler into the context.
func (h *call) continueSaga(r *workerproto.Result) (err error) {
	switch begins := h.role == Command && h.kind.Sagas[proto.MessageName(h.message)]; {
	case begins && r.Next == nil:
		return errors.New("the first step of a saga did not say what happens next")
	case r.Next == nil && r.Undo == nil:
		return nil
	case !begins && h.role != Saga:
		return errors.New("it returned the result of a saga's step, but the manifest declares no such saga")
	}
	run := h.c.Saga()
	if run.Undo, err = h.request(r.Undo); err == nil && r.Next != nil {
		run.Next, err = h.next(r.Next)
	}
	return err
}

func (h *call) next(in *workerproto.Next) (next *model.Next, err error) {
	next = &model.Next{
		Action: recordv1.SagaStep_Action(slices.Index(workerproto.Actions(), in.Action)), Duration: duration(in.Duration),
		Then: in.Then, Otherwise: in.Otherwise, Deadline: duration(in.Deadline), Label: in.Label,
	}
	if next.Action < 0 {
		return nil, fmt.Errorf("a step's action is %.64q, and must be request, sleep, wait or finish", in.Action)
	}
	if in.Reply != nil || next.Action == recordv1.SagaStep_FINISH {
		if next.Reply, err = h.replyTo(proto.MessageName(h.message), in.Reply); err != nil {
			return nil, fmt.Errorf("its reply: %w", err)
		}
	}
	for i := range in.Requests {
		request, err := h.request(&in.Requests[i])
		if err != nil {
			return nil, err
		}
		next.Requests = append(next.Requests, *request)
	}
	return next, nil
}

func (h *call) request(in *workerproto.Request) (*model.Request, error) {
	if in == nil {
		return nil, nil
	}
	message, err := h.addressed(in.To, in.Message)
	if err != nil {
		return nil, err
	}
	undo, err := h.request(in.Undo)
	return &model.Request{
		Kind: in.To.Kind, ID: in.To.ID, Message: message, Key: in.Key, Timeout: duration(in.Timeout),
		Undo: undo, UndoStep: in.UndoStep, Harmless: in.Harmless, Irreversible: in.Irreversible,
		OwnUndos: in.OwnUndos, UndoAnyway: in.UndoAnyway, GiveUp: in.GiveUp, Query: in.Query,
	}, err
}

func (h *call) signal(in workerproto.Signal) (err error) {
	if h.role == Query {
		return errors.New("a query cannot signal or cancel a saga")
	}
	signal := model.Signal{Saga: in.Saga, Label: in.Label, Step: in.Step}
	if in.Message != nil {
		if signal.Message, err = h.typed(*in.Message); err != nil {
			return err
		}
	}
	run := h.c.Saga()
	run.Signals = append(run.Signals, signal)
	return nil
}
