package model

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/fair"
)

// RemoteState is the state of an entity whose handlers run in a worker.
type RemoteState interface{ HandledByWorker() }

// Upcoming is a command or event that is queued for an entity and has not been handled yet.
type Upcoming struct {
	Message proto.Message
	// Client and Source name the sender of a command.
	Client, Source string
	// Requested is set for a command that the emitter has requested, and Undo if that is a saga's undo.
	Requested, Undo bool
	// EmitterKind and EmitterID name the emitter of an event. They are empty for a client's command.
	EmitterKind, EmitterID string
	Traceparent            string
}

// Lookahead lets a handler see which messages will probably follow the current one, so that it can send them
// all to a worker at once. It is implemented by the [Entries] value that an activation gives to its
// handlers.
type Lookahead interface {
	// Upcoming returns the next messages that are waiting for this entity, in order, up to the given limit.
	Upcoming(limit int) []Upcoming
	// Prepared returns a pointer to a variable that lasts from one handler call to the next. The handler uses
	// it to keep the results that the worker has already computed for the upcoming messages. The activation
	// clears the variable when no message is waiting.
	Prepared() *any
}

// Results is what a handler keeps in [Lookahead.Prepared].
type Results interface {
	// Left returns the number of results that have not been used.
	Left() int
}

// Urgency tells a handler that must wait for a worker who is waiting for the handler.
type Urgency interface {
	// Deadline returns when the sender of the message gives up, or zero.
	Deadline() time.Time
	// Seniority returns for how long the sender has tried to get the message handled.
	Seniority() fair.Seniority
	// Background returns nil for a client's message. For other work, it returns a channel that is closed once a
	// client waits for the same entity.
	Background() <-chan struct{}
}

// WorkerResult is the result of a handler that has run in a worker.
type WorkerResult interface {
	// Fail counts the result as a failure of its worker, once, and makes the message's retry prefer another worker.
	Fail()
	// FailIfTooLarge is like Fail if err says that the result exceeds a limit. It also lists that failure of the code.
	FailIfTooLarge(err error)
	// HasOtherWorker reports whether another worker has room for the message's retry.
	HasOtherWorker() bool
}
