package worker

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/workerproto"
	sinkv1 "writ/proto/writ/sink/v1"
)

// maxTaskBytes limits the size of a task's results. Once the results reach it, the worker leaves out the
// task's remaining steps, and the node sends those steps again in a later task.
const maxTaskBytes = 1 << 20

// taskRun holds an entity's state and tables as the steps of a task change them.
type taskRun struct {
	task    *workerproto.Task
	in, out *workerproto.Frame
	def     *model.Definition
	state   []byte
	exists  bool
	tables  tables
}

// runTask runs the steps of a task that arrived in the frame "in", and returns their results. It appends the
// results' payloads to the response frame "out", and calls beginStep before each handler.
func runTask(registry *model.Registry, in *workerproto.Frame, task *workerproto.Task, out *workerproto.Frame, beginStep func()) (results []workerproto.Result) {
	r := &taskRun{task: task, in: in, out: out, def: registry.Kind(task.Kind), exists: task.Exists}
	r.state, r.tables.pages = r.bytes(task.State), newPages(r)
	began := time.Now()
	for i, before := 0, len(out.Data); i < len(task.Steps) && len(out.Data)-before < maxTaskBytes; i++ {
		beginStep()
		results = append(results, r.step(&task.Steps[i]))
		if results[i].EndsTask() || time.Since(began) > workerproto.TaskTime {
			break
		}
	}
	return results
}

// bytes returns the bytes that s refers to in the frame from the node. It ignores the result of the bounds
// check, because a node never sends a span that lies outside its frame.
func (r *taskRun) bytes(s workerproto.Span) []byte {
	data, _ := r.in.Bytes(s)
	return data
}

func (r *taskRun) step(s *workerproto.Step) (result workerproto.Result) {
	self, source := model.Ref{Tenant: r.task.Tenant, Kind: r.task.Kind, ID: r.task.ID}, model.Ref{}
	if s.Source.Kind != "" {
		source = model.Ref{Tenant: self.Tenant, Kind: s.Source.Kind, ID: s.Source.ID}
	}
	c := model.NewRun(self, source, time.UnixMicro(r.task.Time).UTC())
	c.SetCaller(&model.Caller{Client: s.Caller.Client, Source: s.Caller.Source, Timer: s.Caller.Timer, Job: s.Caller.Job, Entity: model.Address(s.Requester)})
	if s.Saga != nil {
		c.Saga().Input = r.sagaInput(s)
	}
	c.SetTables(&r.tables)
	c.SetTraceparent(s.Traceparent)
	c.SetReplies(replies{r, s})
	if s.Due != 0 {
		c.SetDue(time.UnixMicro(s.Due).UTC())
	}
	if s.Handler != workerproto.Query {
		c.Env().Existence, c.Env().Running = model.Absent, sagaStates{s}
		if r.exists {
			c.Env().Existence = model.Present
		}
	}
	defer func() {
		p := recover()
		if missing, ok := errors.AsType[*missingError](c.Failure()); ok {
			result = workerproto.Result{Need: missing.need(r.out)}
		} else if unknown, ok := errors.AsType[*unknownSagaError](c.Failure()); ok {
			result = workerproto.Result{Need: &workerproto.Need{Saga: &unknown.name}}
		} else if c.Failure() != nil {
			result = failed(c.Failure())
		} else if p != nil {
			result = panicked(p)
		}
	}()
	h, message, err := r.open(s)
	state := r.def.NewState()
	if err = errors.Join(err, proto.Unmarshal(r.state, state)); err != nil {
		return failed(err)
	}
	// A node checks the input too, but not before the cluster's format has been raised.
	if s.Handler == workerproto.Query || (s.Handler == workerproto.Command && s.Due == 0) {
		for _, v := range fieldtype.CheckInput(message) {
			result.Invalid = append(result.Invalid, workerproto.FieldError{Field: v.Path, Problem: v.Problem})
		}
		if len(result.Invalid) > 0 {
			return result
		}
	}
	reply, err := h.Call(c, state, message)
	if err != nil {
		return refused(c, s.Handler, err)
	}
	result, err = r.succeeded(c, s.Handler, state, reply)
	if err != nil {
		return failed(err)
	}
	return result
}

// open returns the handler of a step, and its decoded message.
func (r *taskRun) open(s *workerproto.Step) (h *model.Handler, message proto.Message, err error) {
	name, data := s.Message.Type, r.bytes(s.Message.Data)
	switch s.Handler {
	case workerproto.Command:
		h = r.def.Command(name)
	case workerproto.Event:
		h = r.def.Event(name)
	case workerproto.Query:
		h = r.def.Query(name)
	case workerproto.Deadline:
		h = r.def.Command(name).Deadline
	case workerproto.Saga:
		h, data = r.def.Command(name).Steps, nil
	case workerproto.Answer:
		a := s.Answer
		raw := &sinkv1.Answer{
			EventId: a.ID, Event: &anypb.Any{TypeUrl: "type.googleapis.com/" + name, Value: data}, Taken: a.Declined == "",
			Status: a.Status, Headers: a.Headers, Body: r.bytes(a.Body), Settled: a.Settled, Expired: a.Expired,
		}
		if no := a.Rejection; no != nil {
			raw.Code, raw.Reason, raw.Message, raw.Details, raw.Unknown = no.Code, no.Reason, no.Message, no.Details, a.Unknown
		}
		return r.def.Event(string(proto.MessageName(raw))), raw, nil
	}
	if h == nil {
		return nil, nil, fmt.Errorf("kind %q has no %s handler for %s", r.task.Kind, s.Handler, name)
	}
	message = h.Type.New().Interface()
	return h, message, proto.Unmarshal(data, message)
}

func failed(err error) workerproto.Result { return workerproto.Result{Error: new(err.Error())} }

// refused converts the error that a handler has returned into the result that is sent to the node.
func refused(c *model.Run, role workerproto.Role, err error) (result workerproto.Result) {
	notYet, _ := errors.AsType[*model.Error](err)
	rejected, _ := errors.AsType[*model.Rejection](err)
	for _, f := range model.Fields(err) {
		result.Invalid = append(result.Invalid, workerproto.FieldError(*f))
	}
	switch {
	case errors.Is(err, model.ErrIgnored):
		return workerproto.Result{Ignore: true, Logs: logLines(c)}
	case result.Invalid != nil:
	case notYet != nil && notYet.Reason == model.NotYet:
		result.NotYet = notYetOf(notYet)
	case role == workerproto.Query:
		result.Reject = &workerproto.Rejection{Message: err.Error()}
	case rejected != nil:
		result.Reject = rejection(rejected)
	default:
		return failed(fmt.Errorf("the handler returned an error that is not a rejection: %w", err))
	}
	return result
}
