package remote

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/textutil"
	"writ/base/workerproto"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Role says which of a kind's handlers a message is for.
type Role = workerproto.Role

// These are the roles of handlers. A handler with the role Answer handles a sink's answer, and gets a
// *sinkv1.Answer as its message.
const (
	Command  = workerproto.Command
	Event    = workerproto.Event
	Query    = workerproto.Query
	Deadline = workerproto.Deadline
	Answer   = workerproto.Answer
	Saga     = workerproto.Saga
)

// Types finds the message types of an app.
type Types interface {
	FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error)
}

// Kind describes a kind whose handlers run in workers: its message types, and what its app's manifest allows
// those handlers to do. It is immutable. The message type of the kind's state must come from [BytesType].
type Kind struct {
	// App, Manifest and Name are the app's name, the hash of its manifest and the kind's name.
	App, Manifest, Name string
	Types               Types
	// Replies maps the name of each command and query to the type of its reply.
	Replies map[protoreflect.FullName]protoreflect.MessageDescriptor
	// Tables and Journals map the name of each declared table or journal to the message type of its entries.
	Tables, Journals map[string]protoreflect.FullName
	// Emits lists the kinds and sinks to which this kind may emit events. An event may have any of the app's
	// message types. "*" allows all destinations.
	Emits []string
	Sinks []Sink
	// Requests lists the commands whose answers the kind handles, and Sagas its own commands that begin a saga.
	Requests []*appv1.Request
	Sagas    map[protoreflect.FullName]bool
}

// Sink describes one type of request that a kind sends to the named sink, and the type of the reply.
type Sink struct {
	Name           string
	Request, Reply protoreflect.MessageType
	Answered       bool
	Discard        commandjson.Discard
}

const (
	retryPause = 250 * time.Millisecond
	// resendTime is how long the node keeps resending a message to other workers when connections fail,
	// counted from the first attempt. After that, it returns a retryable error.
	resendTime = time.Second
	// readTime limits the total time of the round trips in which a worker fetches table entries for one
	// message. See maxSlowReads.
	readTime = 2 * time.Second
	// maxErrorText limits the text of a handler's failure, in bytes.
	maxErrorText = 16 << 10
)

// Handler returns a handler function for the kind k that runs each message in a worker.
func (p *Pool) Handler(k *Kind, role Role) model.Func {
	p.initFailures(k.App)
	return func(c *model.Run, state, message proto.Message) (proto.Message, error) {
		h := call{pool: p, kind: k, c: c, state: state.(*encoded), message: message, role: role}
		return h.run()
	}
}

// call is one run of a handler.
type call struct {
	pool    *Pool
	kind    *Kind
	c       *model.Run
	state   *encoded
	message proto.Message
	role    Role
	task    *task               // nil if the result was prepared
	frame   *received           // holds the payloads of the result
	found   []model.StoredReply // the pending replies that have been looked up
	// lenient is set when an undo runs again, because the worker has found it invalid.
	lenient bool
	failed  bool
}

func (h *call) run() (proto.Message, error) {
	ahead, _ := h.c.Tables().(model.Lookahead)
	result, revision, chainLimit := h.takePrepared(ahead)
	if result == nil {
		first, err := h.step()
		if err != nil {
			return nil, err
		}
		t, upcoming, err := h.newTask(first, ahead, chainLimit)
		if err == nil {
			err = h.exchange(t)
		}
		if t != nil {
			h.task = t
			h.frame = t.frame
		}
		if err != nil {
			h.FailIfTooLarge(err) // the handler has read too much
			return nil, h.abort(err)
		}
		result, revision = &t.results[0], revisions.Add(1)
		if len(upcoming) > 0 {
			*ahead.Prepared() = newChain(t, upcoming, h.state.revision, revision)
		}
	}
	if worker := h.frame.from; worker != nil {
		h.c.Env().Worker = worker.Name
		h.c.Env().Result = h
	}
	if len(result.Invalid) > 0 && h.c.Env().Undo && !h.lenient { // a deploy may have tightened a validator
		h.lenient = true
		return h.run()
	}
	if !result.Succeeded() {
		return nil, h.refusal(result)
	}
	reply, err := h.apply(result)
	if err != nil {
		h.fail(Malformed)
		return nil, h.abort(err)
	}
	h.pool.retries.clear(h.task)
	h.state.revision = revision
	return reply, nil
}

// fail counts a failure of the handler against its app and its worker.
func (h *call) fail(reason string) {
	h.pool.count(h.kind.App, reason)
	h.Fail()
}

// Fail implements model.WorkerResult.
func (h *call) Fail() {
	if worker := h.frame.from; worker != nil && !h.failed {
		h.failed = true
		worker.countFailure(h.task)
		h.retryElsewhere()
	}
}

// FailIfTooLarge implements model.WorkerResult.
func (h *call) FailIfTooLarge(err error) {
	if model.ReasonOf(err) != model.TooLarge || h.frame == nil || h.frame.from == nil {
		return
	}
	code := observe.FailedCode{Handler: string(proto.MessageName(h.message))}
	if run := h.c.SagaIfAny(); run != nil && run.Input != nil {
		code.Step = run.Input.Step
	}
	h.pool.cfg.Failures.Add(h.c.Self(), code, observe.FailureCause{Message: err.Error(), Worker: h.frame.from.Name})
	h.Fail()
}

// HasOtherWorker implements model.WorkerResult.
func (h *call) HasOtherWorker() bool {
	h.pool.mu.Lock()
	defer h.pool.mu.Unlock()
	t := cmp.Or(h.task, &task{kind: h.kind})
	able, _ := h.pool.appendAble(nil, t, 0) // after an error, there are none
	return slices.ContainsFunc(able, func(c *conn) bool { return c != h.frame.from && !c.isBehind(t) })
}

// retryElsewhere makes the message's next attempt prefer another worker.
func (h *call) retryElsewhere() {
	worker := h.frame.from
	if worker == nil {
		return
	}
	if t := h.task; t != nil {
		h.pool.retries.add(t.ref, &t.steps[0], t.failedOn, worker)
	} else if s, err := h.step(); err == nil { // only a first attempt is prepared
		h.pool.retries.add(h.c.Self(), &s, nil, worker)
	}
}

// abort fails the handler by calling Abort on its model.Run, so that the runtime passes err on with its
// reason unchanged. If the handler only returned an error such as NOT_EXECUTED, the runtime would treat that
// as a bug in the handler.
func (h *call) abort(err error) error {
	h.c.Abort(err)
	return err
}

// step returns the handler's message as a step.
func (h *call) step() (s step, err error) {
	s = step{role: h.role, name: string(proto.MessageName(h.message)), caller: h.c.Caller(), source: h.c.Source(), due: h.c.Due(), traceparent: h.c.Traceparent()}
	if raw, ok := h.message.(*sinkv1.Answer); ok && h.role == Answer {
		return h.answerStep(s, raw)
	}
	s.undo = h.isUndo()
	if h.skipsValidation() { // workers of every version validate a command unless it looks like a timer's
		s.due = h.c.Time()
	}
	if h.role == Saga {
		s.saga = h.c.Saga().Input
		s.data = s.saga.Command
		return s, nil
	}
	s.data, err = bytesOf(h.message)
	return s, err
}

// isUndo reports whether the message is a command with which a saga undoes a request.
func (h *call) isUndo() bool { return h.role == Command && h.c.Env().Undo }

// skipsValidation reports whether the message is a saga's request that may be older than a validator or a required field.
func (h *call) skipsValidation() bool {
	return h.lenient || (h.role == Command && h.c.Caller().Entity.Kind != "" && len(fieldtype.CheckInput(h.message)) > 0)
}

func (h *call) newTask(first step, ahead model.Lookahead, chainLimit int) (*task, []model.Upcoming, error) {
	state, err := bytesOf(h.state)
	if err != nil {
		return nil, nil, err
	}
	t := &task{
		kind: h.kind, ref: h.c.Self(), now: h.c.Time(), exists: h.c.Env().Existence == model.Present, state: state,
		steps: []step{first}, done: make(chan error, 1),
	}
	if urgency := h.c.Env().Urgency; urgency != nil {
		t.deadline, t.awaited = urgency.Deadline(), urgency.Background()
		t.seniority = urgency.Seniority()
	}
	t.failedOn = h.pool.retries.find(t.ref, &t.steps[0])
	t.addSmallTables(h.c.Tables())
	if h.role != Query {
		if err := t.addPending(h.c.StoredReplies(), false); err != nil {
			return nil, nil, err
		}
	}
	if h.role == Deadline && len(t.pending) > 0 {
		t.steps[0].data = t.pending[0].Data
	}
	return t, h.extend(t, ahead, chainLimit), t.fit(nil)
}

// exchange sends a task, which holds messages for one entity, to a worker and waits for the results. The
// handler of the first message may ask for table entries or pending replies that the task does not include.
// In that case, exchange adds them and sends the task again.
func (h *call) exchange(t *task) error {
	p, began := h.pool, time.Now()
	for {
		var record suspect
		record, t.suspect = p.suspects.find(t, &t.steps[0])
		t.killedAt = record.killedAt
		if record.kills >= maxKills {
			p.count(t.kind.App, Poison)
			return fmt.Errorf("workers died or hung while running the message, or others of its type for this entity: it is not run again for up to %v", suspectTime)
		}
		if t.suspect {
			t.steps = t.steps[:1]
		}
		err := p.run(t)
		if errors.Is(err, errLost) {
			p.count(t.kind.App, Lost)
			p.suspects.add(t)
		}
		switch {
		case (errors.Is(err, errLost) || errors.Is(err, errUnsent)) && time.Since(began) < resendTime:
			continue
		case err != nil:
			return h.unavailable(t, err)
		case t.results[0].Need == nil:
			if t.suspect {
				p.suspects.clear(t)
			}
			return nil
		case time.Since(began) > readTime && t.misses > maxSlowReads:
			return model.Errorf(model.TooLarge, "the handler has read tables for more than %v, in %d round trips: get many keys in one call (get_many), or read fewer entries for one message",
				readTime, t.misses).With("limit", "of a worker's reads")
		case time.Since(began) > workerproto.AnswerTimeout:
			return h.unavailable(t, errOverloaded)
		}
		if need := t.results[0].Need; need.Saga != nil {
			err = t.addSaga(h.c, *need.Saga)
		} else {
			err = t.supply(h.c, need, time.Since(began) > readTime/2)
		}
		if err != nil {
			return err
		}
	}
}

// maxSlowReads is the number of times that a worker may ask for table entries for one message even after
// readTime has passed. A handler that exceeds both maxSlowReads and readTime fails with TOO_LARGE, because it
// reads too much. If it exceeds only readTime, the delay is blamed on busy workers, and a timeout is
// retryable. Each scattered lookup takes a round trip, and a busy machine must not refuse a hundred of them,
// nor the few that follow the last filling of gaps.
const maxSlowReads = lastFill + 32

// unavailable returns the retryable error for a message that no worker has answered. The error's reason is
// normally NOT_YET, because NOT_EXECUTED would make the router try other nodes. A message from a timer gets
// NOT_EXECUTED instead, because NOT_YET would postpone the timer, and that costs a commit.
func (h *call) unavailable(t *task, why error) error {
	if errors.Is(why, ErrNoWorker) || errors.Is(why, errNoReplacement) {
		h.pool.count(h.kind.App, NoWorker)
	} else if errors.Is(why, errOverloaded) {
		h.pool.count(h.kind.App, Overloaded)
	}
	reason := model.NotYet
	if h.c.Caller().Timer != "" {
		reason = model.NotExecuted
	}
	return model.Errorf(reason, "node %s cannot run kind %q of app %s: %v", h.pool.cfg.Node, h.kind.Name, h.kind.App, why).
		With(model.WaitsFor, model.WaitsForWorker).Retry(max(retryPause, t.retryAfter))
}

// PanicPrefix begins the value with which a handler panics if its function has failed in a worker.
const PanicPrefix = "in a worker: "

// refusal converts a worker's unsuccessful result into the error that the handler returns.
func (h *call) refusal(r *workerproto.Result) error {
	if h.role != Command && h.role != Query && (r.Reject != nil || len(r.Invalid) > 0) { // these can park a message too
		h.retryElsewhere()
	}
	switch {
	case r.Error != nil && r.TooLarge != nil:
		err := h.pool.cfg.Limits.exceededBy(r)
		h.FailIfTooLarge(err)
		return h.abort(err)
	case r.Error != nil:
		h.fail(Exception)
		// The runtime treats it like a compiled handler's panic.
		panic(observe.FailureCause{Message: PanicPrefix + textutil.Truncate(*r.Error, maxErrorText), Stack: textutil.Truncate(r.Stack, maxErrorText)})
	case r.Reject != nil && h.role == Query && r.Reject.Reason == "":
		return errors.New(r.Reject.Message)
	case r.Reject != nil:
		return rejection(r.Reject)
	case r.NotYet != nil:
		return model.Postpone(duration(r.NotYet.Pause), r.NotYet.Reason, r.NotYet.Message)
	case r.Ignore:
		h.log(r.Logs)
		return h.c.Ignore()
	case len(r.Invalid) == 0:
		return h.abort(errors.New("the worker found the message invalid, but named no field"))
	}
	var fields []error
	for _, f := range r.Invalid {
		fields = append(fields, &model.FieldError{Field: f.Field, Problem: f.Problem})
	}
	return errors.Join(fields...)
}

func rejection(r *workerproto.Rejection) *model.Rejection {
	return (&model.Rejection{Code: model.Code(r.Code), Reason: r.Reason, Message: r.Message}).With(r.Details)
}
