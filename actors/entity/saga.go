package entity

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// These are the reasons of the rejections that Writ itself makes for sagas.
const (
	// SagaDeadline means that the saga's deadline has passed, and everything is undone.
	SagaDeadline = model.SagaDeadline
	// SagaCancelled means that a handler or an operator has cancelled the saga, and everything is undone.
	SagaCancelled = model.SagaCancelled
	// WaitTimeout means that no signal has ended a [Wait] in time.
	WaitTimeout = model.WaitTimeout
	// SagaNotRunning rejects a command that signals or cancels a saga, if the entity has no such saga.
	SagaNotRunning = model.SagaNotRunning
	// SagaIrreversible rejects a command that cancels a saga after an irreversible request has taken effect.
	SagaIrreversible = model.SagaIrreversible
	// SagaOpen rejects a message that deletes an entity with an open saga.
	SagaOpen = model.SagaOpen
	// CallKeyUsed refuses a request to a sink, before it is sent, whose idempotency key belongs to another saga of the
	// entity. See [Request.Key].
	CallKeyUsed = model.CallKeyUsed
	// RequestUnanswered means that a saga has given up a request whose outcome is unknown. See [Request.GiveUp] and
	// [Request.UndoAnyway].
	RequestUnanswered = model.RequestUnanswered
	// UndoSkipped tells [Saga.OnAbandoned] that an operator has skipped an undo, and that the others have run.
	UndoSkipped = model.UndoSkipped
	// SagaAbandoned tells [Saga.OnAbandoned] that an operator has ended the saga without its remaining undos.
	SagaAbandoned = model.SagaAbandoned
)

// Saga defines a command C that takes several steps before it replies with R. Each step is a handler that may change
// the state S, and returns what happens [Next]. After a refusal, the deadline or a cancellation, Writ waits for the
// answers that it needs, undoes the requests that took effect, newest first, and then rejects the command.
//
// Other messages are handled between the steps, so a saga has no isolation.
type Saga[S, C, R proto.Message] struct {
	kind *Kind[S]
	def  *sagaDefinition
}

// sagaDefinition is a saga without its Go types.
type sagaDefinition struct {
	kind     *Definition
	command  string
	declared *appv1.Saga
	steps    map[string]stepFunc
}

type stepFunc func(c *Context, state proto.Message, in *model.StepInput) error

// Saga begins to define the command as a saga, instead of [Command.Handle]. The saga is undone unless it has finished
// or become irreversible within the deadline. 0 means no deadline.
func (d Command[S, C, R]) Saga(k *Kind[S], deadline time.Duration) Saga[S, C, R] {
	var zero C
	d.belongs(k, zero)
	def := &sagaDefinition{k.def, model.NameOf(model.TypeOf(zero)), &appv1.Saga{}, map[string]stepFunc{}}
	if deadline != 0 {
		def.declared.Deadline = durationpb.New(deadline)
	}
	k.def.MustBeOpen("saga %s", def.command)
	k.def.AddCheck(def.check)
	return Saga[S, C, R]{k, def}
}

// Start defines the first step, which is the command's handler. If it returns an error, no saga begins.
func (s Saga[S, C, R]) Start(fn func(*Context, S, C) (*Next, error), options ...HandleOption) {
	if fn == nil {
		s.def.kind.Wrong("the first step of saga %s is nil", s.def.command)
	}
	Handle(s.kind, func(c *Context, state S, command C) (reply R, err error) {
		c.saga().Of, c.saga().First = s.def.command, command
		return reply, c.setNext(fn(c, state, command))
	}, append([]HandleOption{s.def.attach}, options...)...)
}

func (d *sagaDefinition) attach(h *Handler) {
	h.Saga = d.declared
	h.Steps = &Handler{Type: h.Type, Func: func(r *model.Run, state, _ proto.Message) (proto.Message, error) {
		saga := r.Saga()
		saga.Of = d.command
		return nil, d.steps[saga.Input.Step]((*Context)(r), state, saga.Input)
	}}
}

// check reports the steps that have no handler.
func (d *sagaDefinition) check() (errs []error) {
	if h := d.kind.Command(d.command); h == nil || h.Saga != d.declared {
		errs = append(errs, fmt.Errorf("saga %s has no first step: call Start", d.command))
	}
	for _, step := range d.declared.GetSteps() {
		if d.steps[step.GetName()] == nil {
			errs = append(errs, fmt.Errorf("step %q of saga %s has no handler: call Handle", step.GetName(), d.command))
		}
	}
	return errs
}

func (c *Context) saga() *model.SagaRun { return c.run().Saga() }

func (c *Context) setNext(next *Next, err error) error {
	switch {
	case err != nil:
		return err
	case next == nil:
		return errors.New("the step returned neither what happens next nor an error: return request.Then(step) or saga.Finish(reply)")
	}
	for _, step := range next.steps { // the node knows only names, which two sagas may share
		if step.saga != nil && step.saga.command != c.saga().Of {
			return fmt.Errorf("step %q belongs to another saga, %s", step.name, step.saga.command)
		}
	}
	c.saga().Next = &next.next
	return nil
}

// OnUndone defines the handler that runs when everything is undone, to correct the entity's own state. It gets the
// reason, and commits together with the command's rejection. It also runs if an operator has skipped an undo.
func (s Saga[S, C, R]) OnUndone(fn func(*Context, S, *Rejection) error) {
	s.def.declare("undone", appv1.Step_UNDONE, nil, nil).handle(fn == nil, func(c *Context, state proto.Message, in *model.StepInput) error {
		return fn(c, state.(S), refusalInput(c, in))
	})
}

// OnAbandoned defines the handler that runs last if some of the saga's effects may remain. Its reason is [UndoSkipped]
// or [SagaAbandoned]. After a skipped undo, it follows [Saga.OnUndone].
func (s Saga[S, C, R]) OnAbandoned(fn func(*Context, S, *Rejection) error) {
	s.def.declare("abandoned", appv1.Step_ABANDONED, nil, nil).handle(fn == nil, func(c *Context, state proto.Message, in *model.StepInput) error {
		return fn(c, state.(S), refusalInput(c, in))
	})
}

// Result is the outcome of one of a step's requests.
type Result struct {
	// Reply is nil if the request was refused, or if it went to a sink whose reply cannot be read.
	Reply proto.Message
	// Refusal is nil if the request has taken effect.
	Refusal *Rejection
	// Body is the body of a receiver's refusal, up to 1 MiB. No client gets it.
	Body []byte
}

// Results returns the outcomes of the requests that have led to a recovery step, in their order. It is empty after a
// wait, and in any other handler of the saga.
func (s Saga[S, C, R]) Results(c *Context) (results []Result) {
	if c.saga().Of != s.def.command {
		c.fail(fmt.Errorf("only the handlers of saga %s can ask for its results", s.def.command))
	}
	in := c.saga().Input
	if in == nil {
		return nil
	}
	for _, r := range in.Results {
		result := Result{Body: r.Body}
		if r.Refusal != nil {
			result.Refusal = rejectionOf(r.Refusal)
		}
		if r.Reply != nil {
			result.Reply = decodeInput(c, in.Step, r.Reply)
		}
		results = append(results, result)
	}
	return results
}

// Finish ends the saga with its reply. Nothing is undone afterwards, unless its parent has used [Request.OwnUndos].
func (Saga[S, C, R]) Finish(reply R) *Next {
	return &Next{next: model.Next{Action: recordv1.SagaStep_FINISH, Reply: reply}}
}

// Reply answers the caller now, and continues with next. Use it in a saga that can take longer than its caller waits,
// which is at most [MaxReplyDelay]. An entity that has requested the saga is still answered only at the end.
func (Saga[S, C, R]) Reply(reply R, next *Next) *Next {
	next.next.Reply = reply
	return next
}

// Command returns the command that began the saga. Only the saga's own handlers can call it.
func (s Saga[S, C, R]) Command(c *Context) C {
	in := c.saga()
	if in.Of != s.def.command {
		c.fail(fmt.Errorf("only the handlers of saga %s can ask for its command", s.def.command))
	}
	if command, first := in.First.(C); first {
		return proto.CloneOf(command)
	}
	return storedCommand[C](c, in.Input.Command)
}

// Running reports whether the entity has a saga of this command and label that has begun, and is neither finished nor
// being undone. If so, [Step.Signal] and [Saga.Cancel] do not reject the command with [SagaNotRunning]. The result does
// not reflect the calling handler's own signals. A query cannot call it.
func (s Saga[S, C, R]) Running(c *Context, label string) bool {
	running, err := c.run().IsSagaRunning(s.def.command, label)
	if err != nil {
		c.fail(err)
	}
	return running
}

// Cancel undoes the entity's open sagas of this command that have the given [Next.Label], which is usually "". If
// there is none to undo, the command being handled is rejected with [SagaNotRunning] or [SagaIrreversible], while an
// event is applied as usual. A saga still completes if an irreversible request is under way and takes effect.
func (s Saga[S, C, R]) Cancel(c *Context, label string) {
	c.signal(model.Signal{Saga: s.def.command, Label: label})
}

func (c *Context) signal(s model.Signal) {
	if c.run().Env().Existence == model.Unknown {
		c.fail(errors.New("only the handlers of commands and events can signal or cancel a saga"))
	}
	run := c.saga()
	run.Signals = append(run.Signals, s)
}

// namedStep is a declared handler of a saga.
type namedStep struct {
	saga *sagaDefinition
	name string
}

func (d *sagaDefinition) declare(name string, role appv1.Step_Role, input proto.Message, formerNames []string) namedStep {
	d.kind.MustBeOpen("step %s", name)
	d.declared.Steps = append(d.declared.Steps, &appv1.Step{Name: name, Role: role, Input: model.NameOf(model.TypeOf(input)), FormerNames: formerNames})
	return namedStep{d, name}
}

func (s namedStep) handle(missing bool, fn stepFunc) {
	s.saga.kind.MustBeOpen("step %s", s.name)
	if missing || s.saga.steps[s.name] != nil {
		s.saga.kind.Wrong("the handler of step %q of saga %s is nil, or defined twice", s.name, s.saga.command)
	}
	s.saga.steps[s.name] = fn
}

// Step is a named handler of a saga, whose input is I. Declare all steps first, so that they can refer to each other.
type Step[S proto.Message, I any] struct {
	namedStep
	input func(*Context, *model.StepInput) I
}

// NewStep declares a step that gets the reply to a request, a signal, or *emptypb.Empty after [Sleep]. Running sagas
// refer to a step by its name, so a renamed step must list its former names, oldest first.
func NewStep[M, S, C, R proto.Message](saga Saga[S, C, R], name string, formerNames ...string) Step[S, M] {
	return Step[S, M]{saga.def.declare(name, appv1.Step_STEP, *new(M), formerNames), messageInput[M]}
}

// NewJoin declares a step that gets the replies of [All]. If their types differ, let M be proto.Message.
func NewJoin[M, S, C, R proto.Message](saga Saga[S, C, R], name string, formerNames ...string) Step[S, []M] {
	return Step[S, []M]{saga.def.declare(name, appv1.Step_JOIN, *new(M), formerNames), messageInputs[M]}
}

// NewRecovery declares a step for [Next.Otherwise]. It gets the first refusal, and [Context.Source] says whose it is.
// After [All], the detail "refused" has the positions of all refused requests, such as "0,2". The others took effect.
// [Saga.Results] has their replies, and the bodies of the refusals.
func NewRecovery[S, C, R proto.Message](saga Saga[S, C, R], name string, formerNames ...string) Step[S, *Rejection] {
	return Step[S, *Rejection]{saga.def.declare(name, appv1.Step_RECOVERY, nil, formerNames), refusalInput}
}

func (s Step[S, I]) asStep(*I) namedStep { return s.namedStep }

// Handle defines the step's handler. If it rejects, its changes are dropped and the saga is undone. If it panics, it
// is retried and then parked, and the saga's deadline waits for it.
func (s Step[S, I]) Handle(fn func(*Context, S, I) (*Next, error)) {
	s.handle(fn == nil, func(c *Context, state proto.Message, in *model.StepInput) error {
		return c.setNext(fn(c, state.(S), s.input(c, in)))
	})
}

// Signal passes a message from an ordinary handler to this step, and so ends a [Wait]. A saga that does not wait yet
// keeps the message. The label is that of [Next.Label], and usually "". If no such saga is running, the command being
// handled is rejected with [SagaNotRunning], while an event is applied without its signal.
func (s Step[S, I]) Signal(c *Context, label string, message I) {
	m, ok := any(message).(proto.Message)
	if !ok {
		c.fail(fmt.Errorf("step %q cannot get a signal: declare it with NewStep", s.name))
	}
	c.signal(model.Signal{Saga: s.saga.command, Label: label, Step: s.name, Message: m})
}

// Undo is a named handler that turns the reply R to a request into the request that undoes it.
type Undo[S, R proto.Message] struct{ namedStep }

// NewUndo declares an undo for [Request.UndoWith]. Its names are as in [NewStep].
func NewUndo[M, S, C, R proto.Message](saga Saga[S, C, R], name string, formerNames ...string) Undo[S, M] {
	return Undo[S, M]{saga.def.declare(name, appv1.Step_UNDO, *new(M), formerNames)}
}

func (u Undo[S, R]) asUndo(*R) namedStep { return u.namedStep }

// Handle defines the undo's handler, which returns nil if there is nothing to undo. [Context.Source] is the
// destination of the request that took effect.
func (u Undo[S, R]) Handle(fn func(*Context, S, R) (AnyRequest, error)) {
	u.handle(fn == nil, func(c *Context, state proto.Message, in *model.StepInput) error {
		request, err := fn(c, state.(S), messageInput[R](c, in))
		if request != nil {
			c.saga().Undo = request.untyped()
		}
		return err
	})
}

func messageInput[M proto.Message](c *Context, in *model.StepInput) M {
	return messageInputs[M](c, in)[0]
}

func messageInputs[M proto.Message](c *Context, in *model.StepInput) []M {
	list := make([]M, len(in.Messages))
	for i, stored := range in.Messages {
		list[i] = decodeInput(c, in.Step, stored).(M)
	}
	return list
}

func decodeInput(c *Context, step string, stored *recordv1.Payload) (m proto.Message) {
	t, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(stored.GetType()))
	if err == nil {
		m = t.New().Interface()
		err = decodeKnown(stored.GetData(), m)
	}
	if err != nil {
		c.fail(fmt.Errorf("the input %s of step %q: %w", stored.GetType(), step, err))
	}
	return m
}

func refusalInput(_ *Context, in *model.StepInput) *Rejection { return rejectionOf(in.Refusal) }

func rejectionOf(r *recordv1.Refusal) *Rejection {
	return (&Rejection{Code: Code(r.GetCode()), Reason: r.GetReason(), Message: r.GetMessage()}).With(r.GetDetails())
}
