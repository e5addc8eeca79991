package entityext

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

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

type sagaContext interface{ Saga(create bool) *SagaRun }

// SagaOf returns the SagaRun of an *entity.Context.
func SagaOf[C any](c *C) *SagaRun { return Internals(c).(sagaContext).Saga(true) }

// SagaIfAny is like [SagaOf], but returns nil if the handler has nothing to do with sagas.
func SagaIfAny[C any](c *C) *SagaRun {
	if r := Internals(c).(sagaContext).Saga(false); r != nil && (r.Input != nil || r.Next != nil || len(r.Signals) > 0) {
		return r
	}
	return nil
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

// FindRequest returns the declaration of a command to a kind, or nil.
func FindRequest(declared []*appv1.Request, kind, command string) *appv1.Request {
	for _, r := range declared {
		if r.GetKind() == kind && r.GetCommand() == command {
			return r
		}
	}
	return nil
}

// ReplyAs returns the bytes of a reply for a handler that expects the message "want". It accepts a message that has
// moved to another package, and one whose type is not known.
func ReplyAs(want, have string, data []byte) ([]byte, error) {
	switch {
	case want == NoInput:
		return nil, nil
	case want == "" || have == "" || protoreflect.FullName(want).Name() == protoreflect.FullName(have).Name():
		return data, nil
	}
	return nil, fmt.Errorf("the handler takes a %s, but the message is a %s", want, have)
}
