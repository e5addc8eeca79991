package entityext

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	appv1 "writ/proto/writ/app/v1"
)

// Deployed describes a kind whose handlers run in workers. F is the type of a handler's function, which
// names entity.Context.
type Deployed[F any] struct {
	Kind  *appv1.Kind
	State protoreflect.MessageType
	// Message returns one of the app's message types. Every message that Kind names must exist.
	Message func(name string) protoreflect.MessageType
	// Handler returns the function that handles the kind's messages in one role.
	Handler func(Role) F
}

// Role tells in which way a handler gets its message.
type Role int

// These are the roles of handlers.
const (
	Command Role = iota
	Event
	Query
	Answer
	Deadline
)

// Portable converts between a definition and its entry in a manifest.
type Portable[F any] interface {
	// Define fills an empty definition.
	Define(Deployed[F])
	// Describe returns the kind's entry, or an error that lists the features that workers lack.
	Describe() (*appv1.Kind, error)
}
