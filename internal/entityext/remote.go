package entityext

import "google.golang.org/protobuf/proto"

// Internals returns a view of an *entity.Context with the methods that a handler needs if it runs in a
// worker. Package entity sets it. It is untyped because this package cannot import that one.
var Internals func(context any) any //nolint:gochecknoglobals // set once, when package entity is initialized

// RemoteState is the state of an entity whose handlers run in a worker.
type RemoteState interface{ HandledByWorker() }

// Upcoming is a command or event that waits for an entity.
type Upcoming struct {
	Message proto.Message
	// Client and Source name the sender of a command.
	Client, Source string
	// EmitterKind and EmitterID name the emitter of an event. They are empty for a command.
	EmitterKind, EmitterID string
}

// Lookahead lets a handler see which messages will probably follow, so that it can send them to a worker
// together. The entity.Entries that an activation gives to its handlers implement it.
type Lookahead interface {
	// Upcoming returns at most limit waiting messages, in order.
	Upcoming(limit int) []Upcoming
	// Prepared returns the place in which the handler keeps the results for those messages. The activation
	// clears it when no message waits.
	Prepared() *any
}
