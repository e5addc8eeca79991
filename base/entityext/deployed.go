package entityext

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	appv1 "writ/proto/writ/app/v1"
)

// Deployed describes a kind whose handlers run in workers. F is the type of a handler's function. It is a type
// parameter because it refers to entity.Context, which this package cannot import.
type Deployed[F any] struct {
	Kind  *appv1.Kind
	State protoreflect.MessageType
	// Message returns the app's message type with the given name. It must know every message that the field
	// Kind refers to.
	Message func(name string) protoreflect.MessageType
	// Handler returns the function that handles all of the kind's messages of the given [Role].
	Handler func(Role) F
}

// Role says what a handler handles: a command, an event, a query, an answer, the deadline of a deferred
// reply, or the steps of a saga.
type Role int

// These are the roles of handlers.
const (
	Command Role = iota
	Event
	Query
	Answer
	Deadline
	SagaStep
)

// Portable converts between a kind's entity.Definition and the kind's entry in an app's manifest.
type Portable[F any] interface {
	// Define fills an empty definition.
	Define(Deployed[F])
	// Describe returns the kind's manifest entry. If the kind uses features that workers do not support, it
	// returns an error that lists them.
	Describe() (*appv1.Kind, error)
}
