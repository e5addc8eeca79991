package entity

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/entityext"
	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// These are the reasons of the rejections that Writ itself makes for sagas.
const (
	// SagaDeadline means that the saga's deadline has passed, and everything is undone.
	SagaDeadline = "SAGA_DEADLINE"
	// SagaCancelled means that a handler or an operator has cancelled the saga, and everything is undone.
	SagaCancelled = "SAGA_CANCELLED"
	// WaitTimeout means that no signal has ended a [Wait] in time.
	WaitTimeout = "WAIT_TIMEOUT"
	// SagaNotRunning rejects a command that signals or cancels a saga, if the entity has no such saga.
	SagaNotRunning = "SAGA_NOT_RUNNING"
	// SagaIrreversible rejects a command that cancels a saga after an irreversible request has taken effect.
	SagaIrreversible = "SAGA_IRREVERSIBLE"
	// SagaOpen rejects a message that deletes an entity with an open saga.
	SagaOpen = "SAGA_OPEN"
	// CallKeyUsed refuses a request to a sink, before it is sent, whose idempotency key belongs to another saga of the
	// entity. See [Request.Key].
	CallKeyUsed = "CALL_KEY_USED"
	// RequestUnanswered means that a saga has given up a request whose outcome is unknown. See [Request.GiveUp] and
	// [Request.UndoAnyway].
	RequestUnanswered = "REQUEST_UNANSWERED"
	// UndoSkipped tells [Saga.OnAbandoned] that an operator has skipped an undo, and that the others have run.
	UndoSkipped = "UNDO_SKIPPED"
	// SagaAbandoned tells [Saga.OnAbandoned] that an operator has ended the saga without its remaining undos.
	SagaAbandoned = "SAGA_ABANDONED"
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

// sagaHandler says which saga the running handler belongs to.
type sagaHandler struct {
	saga    string
	command proto.Message // set only in the first step
}

type stepFunc func(c *Context, state proto.Message, in *entityext.StepInput) error

// Saga begins to define the command as a saga, instead of [Command.Handle]. The saga is undone unless it has finished
// or become irreversible within the deadline. 0 means no deadline.
func (d Command[S, C, R]) Saga(k *Kind[S], deadline time.Duration) Saga[S, C, R] {
	var zero C
	d.belongs(k, zero)
	def := &sagaDefinition{k.def, nameOf(messageType(zero)), &appv1.Saga{Deadline: optionalDuration(deadline)}, map[string]stepFunc{}}
	k.def.mustBeOpen("saga " + def.command)
	k.def.sagas = append(k.def.sagas, def)
	return Saga[S, C, R]{k, def}
}

// Start defines the first step, which is the command's handler. If it returns an error, no saga begins.
func (s Saga[S, C, R]) Start(fn func(*Context, S, C) (*Next, error), options ...HandleOption) {
	if fn == nil {
		s.def.kind.wrong("the first step of saga %s is nil", s.def.command)
	}
	Handle(s.kind, func(c *Context, state S, command C) (reply R, err error) {
		c.writeRare().inSaga = sagaHandler{s.def.command, command}
		return reply, c.setNext(fn(c, state, command))
	}, append([]HandleOption{s.def.attach}, options...)...)
}

func (d *sagaDefinition) attach(h *Handler) {
	entityext.Of(h).Saga = d.declared
	entityext.Of(h).Steps = &Handler{Type: h.Type, call: func(c *Context, state, _ proto.Message) (proto.Message, error) {
		c.rare.inSaga = sagaHandler{saga: d.command}
		in := c.rare.saga.Input
		return nil, d.steps[in.Step](c, state, in)
	}}
}

func (c *Context) setNext(next *Next, err error) error {
	switch {
	case err != nil:
		return err
	case next == nil:
		return errors.New("the step returned neither what happens next nor an error: return request.Then(step) or saga.Finish(reply)")
	}
	for _, step := range next.steps { // the node knows only names, which two sagas may share
		if step.saga != nil && step.saga.command != c.rare.inSaga.saga {
			return fmt.Errorf("step %q belongs to another saga, %s", step.name, step.saga.command)
		}
	}
	c.writeRare().saga.Next = &next.next
	return nil
}

// OnUndone defines the handler that runs when everything is undone, to correct the entity's own state. It gets the
// reason, and commits together with the command's rejection. It also runs if an operator has skipped an undo.
func (s Saga[S, C, R]) OnUndone(fn func(*Context, S, *Rejection) error) {
	s.def.declare("undone", appv1.Step_UNDONE, nil, nil).handle(fn == nil, func(c *Context, state proto.Message, in *entityext.StepInput) error {
		return fn(c, state.(S), refusalInput(c, in))
	})
}

// OnAbandoned defines the handler that runs last if some of the saga's effects may remain. Its reason is [UndoSkipped]
// or [SagaAbandoned]. After a skipped undo, it follows [Saga.OnUndone].
func (s Saga[S, C, R]) OnAbandoned(fn func(*Context, S, *Rejection) error) {
	s.def.declare("abandoned", appv1.Step_ABANDONED, nil, nil).handle(fn == nil, func(c *Context, state proto.Message, in *entityext.StepInput) error {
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
	if c.readRare().inSaga.saga != s.def.command {
		c.fail(fmt.Errorf("only the handlers of saga %s can ask for its results", s.def.command))
	}
	in := c.rare.saga.Input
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
	return &Next{next: entityext.Next{Action: recordv1.SagaStep_FINISH, Reply: reply}}
}

// Reply answers the caller now, and continues with next. Use it in a saga that can take longer than its caller waits,
// which is at most [MaxReplyDelay]. An entity that has requested the saga is still answered only at the end.
func (Saga[S, C, R]) Reply(reply R, next *Next) *Next {
	next.next.Reply = reply
	return next
}

// Command returns the command that began the saga. Only the saga's own handlers can call it.
func (s Saga[S, C, R]) Command(c *Context) C {
	in := c.readRare().inSaga
	if in.saga != s.def.command {
		c.fail(fmt.Errorf("only the handlers of saga %s can ask for its command", s.def.command))
	}
	if command, first := in.command.(C); first {
		return proto.CloneOf(command)
	}
	return storedCommand[C](c, c.rare.saga.Input.Command)
}

// Cancel undoes the entity's open sagas of this command that have the given [Next.Label], which is usually "". If
// there is none to undo, the command being handled is rejected with [SagaNotRunning] or [SagaIrreversible], while an
// event is applied as usual. A saga still completes if an irreversible request is under way and takes effect.
func (s Saga[S, C, R]) Cancel(c *Context, label string) {
	c.signal(entityext.Signal{Saga: s.def.command, Label: label})
}

func (c *Context) signal(s entityext.Signal) {
	if entityext.Of(c).Existence == entityext.Unknown {
		c.fail(errors.New("only the handlers of commands and events can signal or cancel a saga"))
	}
	run := &c.writeRare().saga
	run.Signals = append(run.Signals, s)
}

// namedStep is a declared handler of a saga.
type namedStep struct {
	saga *sagaDefinition
	name string
}

func (d *sagaDefinition) declare(name string, role appv1.Step_Role, input proto.Message, formerNames []string) namedStep {
	d.kind.mustBeOpen("step " + name)
	d.declared.Steps = append(d.declared.Steps, &appv1.Step{Name: name, Role: role, Input: nameOf(messageType(input)), FormerNames: formerNames})
	return namedStep{d, name}
}

func (s namedStep) handle(missing bool, fn stepFunc) {
	s.saga.kind.mustBeOpen("step " + s.name)
	if missing || s.saga.steps[s.name] != nil {
		s.saga.kind.wrong("the handler of step %q of saga %s is nil, or defined twice", s.name, s.saga.command)
	}
	s.saga.steps[s.name] = fn
}

// Step is a named handler of a saga, whose input is I. Declare all steps first, so that they can refer to each other.
type Step[S proto.Message, I any] struct {
	namedStep
	input func(*Context, *entityext.StepInput) I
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
	s.handle(fn == nil, func(c *Context, state proto.Message, in *entityext.StepInput) error {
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
	c.signal(entityext.Signal{Saga: s.saga.command, Label: label, Step: s.name, Message: m})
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
	u.handle(fn == nil, func(c *Context, state proto.Message, in *entityext.StepInput) error {
		request, err := fn(c, state.(S), messageInput[R](c, in))
		if request != nil {
			c.rare.saga.Undo = request.untyped()
		}
		return err
	})
}

func messageInput[M proto.Message](c *Context, in *entityext.StepInput) M {
	return messageInputs[M](c, in)[0]
}

func messageInputs[M proto.Message](c *Context, in *entityext.StepInput) []M {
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

func refusalInput(_ *Context, in *entityext.StepInput) *Rejection { return rejectionOf(in.Refusal) }

func rejectionOf(r *recordv1.Refusal) *Rejection {
	return (&Rejection{Code: Code(r.GetCode()), Reason: r.GetReason(), Message: r.GetMessage()}).With(r.GetDetails())
}

// admitSagas finishes a successful run of h on a node. It defers the reply of a command that begins a saga, and checks
// the handler's signals. It runs as a part of the handler, so that [Context.Try] sees its result.
func (c *Context) admitSagas(h *Handler, message proto.Message) error {
	guard, run := entityext.Of(c).Sagas, c.readRare().saga
	if guard != nil && run.Input != nil && c.deleted { // failing instead would let two sagas wait for each other
		several, err := guard.Several()
		if err != nil {
			c.fail(err)
		}
		c.deleted = !several
	}
	if guard == nil || run.Input != nil {
		return nil
	}
	if entityext.Of(h).Saga != nil {
		if c.deferral() != nil {
			return errors.New("a saga cannot call ReplyLater: its caller waits until it replies or ends")
		}
		c.rare.saga.Begins = message
		if run.Next.Reply == nil && run.Next.Action != recordv1.SagaStep_FINISH && c.Caller().Entity.Kind == "" {
			c.rare.replies = append(c.rare.replies, ReplyChange{Within: MaxReplyDelay, Command: message})
		}
	}
	if len(run.Signals) == 0 && !c.deleted {
		return nil
	}
	return guard.Admit(run.Signals, c.deleted, entityext.Of(h).KeyName != "")
}

// checkSagas validates the sagas of a compiled or deployed kind.
func (d *Definition) checkSagas() (errs []error) {
	for _, s := range d.sagas {
		if h := d.Command(s.command); h == nil || entityext.Of(h).Saga != s.declared {
			errs = append(errs, fmt.Errorf("saga %s has no first step: call Start", s.command))
		}
		for _, step := range s.declared.GetSteps() {
			if s.steps[step.GetName()] == nil {
				errs = append(errs, fmt.Errorf("step %q of saga %s has no handler: call Handle", step.GetName(), s.command))
			}
		}
	}
	for _, name := range d.Commands() {
		if err := checkSaga(d.Command(name)); err != nil {
			errs = append(errs, fmt.Errorf("saga %s: %w", name, err))
		}
	}
	return errs
}

func checkSaga(h *Handler) error {
	saga := entityext.Of(h).Saga
	switch {
	case saga == nil:
		return nil
	case h.AtLeastOnce:
		return errors.New("it cannot be AtLeastOnce, because a retry would begin it again")
	case entityext.Of(h).Deadline != nil:
		return errors.New("it cannot have a deadline handler: use the handler that runs when it is undone")
	case saga.GetDeadline().AsDuration() < 0:
		return errors.New("its deadline is negative")
	}
	taken, roles := map[string]bool{entityext.FirstStep: true}, map[appv1.Step_Role]int{}
	for _, step := range saga.GetSteps() {
		for _, name := range append([]string{step.GetName()}, step.GetFormerNames()...) {
			if !validKindName(name) || taken[name] {
				return fmt.Errorf("the step name %.64q must be unique, must not be %q, and must have 1 to 64 letters, digits, '-', '_' or '.'", name, entityext.FirstStep)
			}
			taken[name] = true
		}
		roles[step.GetRole()]++
	}
	if roles[appv1.Step_UNDONE] > 1 || roles[appv1.Step_ABANDONED] > 1 {
		return errors.New("it has two handlers for when it is undone, or for when it is abandoned")
	}
	return nil
}
