package model

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// FirstStep is the name that a command's own handler has in the timeline of its saga.
	FirstStep = "start"
	// NoInput is the input of a step that ignores the reply.
	NoInput = "google.protobuf.Empty"
)

// SagaRun holds what one run of a handler gets from a saga, and what it asks of sagas.
type SagaRun struct {
	// Of is the full name of the command whose saga the handler belongs to. First is that command, in the first step.
	// Only handlers that are written in Go set and read them.
	Of    string
	First proto.Message
	// Input is set if the handler is a step other than the first.
	Input *StepInput
	// Begins is the command, if the handler is the first step.
	Begins proto.Message
	// Next is the result of a step, and Undo that of an undo's handler.
	Next    *Next
	Undo    *Request
	Signals []Signal
}

// StepInput holds the arguments of a step.
type StepInput struct {
	// Step is the step's current name.
	Step     string
	Command  []byte
	Messages []*recordv1.Payload
	Refusal  *recordv1.Refusal
	// Results is set for a recovery, and has one element for each request of the step before.
	Results []Result
}

// Result is the untyped form of entity.Result. Reply is nil if the request was refused, or if its reply cannot be read.
type Result struct {
	Reply   *recordv1.Payload
	Refusal *recordv1.Refusal
	Body    []byte
}

// Next says how a saga continues. It is the untyped form of entity.Next.
type Next struct {
	Action          recordv1.SagaStep_Action
	Requests        []Request
	Duration        time.Duration
	Then, Otherwise string
	Reply           proto.Message
	Deadline        time.Duration
	Label           string
}

// Request is the untyped form of entity.Request.
type Request struct {
	Kind, ID               string
	Message                proto.Message
	Key                    string
	Timeout                time.Duration
	Undo                   *Request
	UndoStep               string
	Harmless, Irreversible bool
	// UndoAnyway qualifies Undo, and GiveUp qualifies Harmless.
	OwnUndos, UndoAnyway, GiveUp bool
	// Query is set if the message is a query, which is harmless without saying so.
	Query bool
}

// Signal passes a message to a step of an open saga, or cancels the saga if Step is empty.
type Signal struct {
	// Saga is the full name of the saga's command.
	Saga, Label, Step string
	Message           proto.Message
}

// SagaGuard knows an entity's open sagas.
type SagaGuard interface {
	// Admit returns the error with which a handler must end if the sagas cannot take its signals, or do not allow it
	// to delete the entity. "command" says whether it handles a command.
	Admit(signals []Signal, deletes, command bool) error
	// Several reports whether more than one saga is open.
	Several() (bool, error)
}

// SagaFinder tells a handler about its entity's sagas.
type SagaFinder interface {
	// IsRunning reports whether a saga with the given command and label can still go forward.
	IsRunning(command, label string) (bool, error)
}

// IsSagaRunning asks the run's [SagaFinder].
func (r *Run) IsSagaRunning(command, label string) (bool, error) {
	if r.env.Running == nil {
		return false, errors.New("a query cannot ask whether a saga is running: keep a status in the state")
	}
	return r.env.Running.IsRunning(command, label)
}

// Saga returns the handler's part in sagas.
func (r *Run) Saga() *SagaRun { return &r.writeRare().saga }

// SagaIfAny is like [Run.Saga], but returns nil if the handler has nothing to do with sagas.
func (r *Run) SagaIfAny() *SagaRun {
	if r.rare == nil || r.rare.saga.Input == nil && r.rare.saga.Next == nil && len(r.rare.saga.Signals) == 0 {
		return nil
	}
	return &r.rare.saga
}

// admitSagas finishes a successful run of h on a node. It defers the reply of a command that begins a saga, and checks
// the handler's signals. It runs as a part of the handler, so that [Run.Try] sees its result.
func (r *Run) admitSagas(h *Handler, message proto.Message) error {
	guard, run := r.env.Sagas, r.readRare().saga
	if guard != nil && run.Input != nil && r.deleted { // failing instead would let two sagas wait for each other
		several, err := guard.Several()
		if err != nil {
			r.Fail(err)
		}
		r.deleted = !several
	}
	if guard == nil || run.Input != nil {
		return nil
	}
	if h.Saga != nil {
		if r.deferral() != nil {
			return errors.New("a saga cannot call ReplyLater: its caller waits until it replies or ends")
		}
		r.rare.saga.Begins = message
		if run.Next.Reply == nil && run.Next.Action != recordv1.SagaStep_FINISH && r.Caller().Entity.Kind == "" {
			r.rare.replies = append(r.rare.replies, ReplyChange{Within: MaxReplyDelay, Command: message})
		}
	}
	if len(run.Signals) == 0 && !r.deleted {
		return nil
	}
	return guard.Admit(run.Signals, r.deleted, h.KeyName != "")
}

// FindStep returns the step that has or has had the given name, or nil.
func FindStep(saga *appv1.Saga, name string) *appv1.Step {
	for _, step := range saga.GetSteps() {
		if step.GetName() == name || slices.Contains(step.GetFormerNames(), name) {
			return step
		}
	}
	return nil
}

// OriginalName returns the name under which a step is stored. Keys derive from it, and a rollback still knows it.
func OriginalName(step *appv1.Step) string {
	if former := step.GetFormerNames(); len(former) > 0 {
		return former[0]
	}
	return step.GetName()
}

// checkSagas validates the sagas of a compiled or deployed kind.
func (d *Definition) checkSagas() (errs []error) {
	for _, name := range d.Commands() {
		if err := checkSaga(d.Command(name)); err != nil {
			errs = append(errs, fmt.Errorf("saga %s: %w", name, err))
		}
	}
	return errs
}

func checkSaga(h *Handler) error {
	saga := h.Saga
	switch {
	case saga == nil:
		return nil
	case h.AtLeastOnce:
		return errors.New("it cannot be AtLeastOnce, because a retry would begin it again")
	case h.Deadline != nil:
		return errors.New("it cannot have a deadline handler: use the handler that runs when it is undone")
	case saga.GetDeadline().AsDuration() < 0:
		return errors.New("its deadline is negative")
	}
	taken, roles := map[string]bool{FirstStep: true}, map[appv1.Step_Role]int{}
	for _, step := range saga.GetSteps() {
		for _, name := range append([]string{step.GetName()}, step.GetFormerNames()...) {
			if !ValidName(name) || taken[name] {
				return fmt.Errorf("the step name %.64q must be unique, must not be %q, and must have 1 to 64 letters, digits, '-', '_' or '.'", name, FirstStep)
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
