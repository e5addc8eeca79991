package entity

import (
	"time"

	"writ/base/entityext"
)

// internals is a Context with additional methods that must stay out of the public API. Package remote uses
// them to copy the results of a handler that ran in a worker process into the Context.
type internals Context

//nolint:gochecknoinits // the function must not be an exported name of this package
func init() { entityext.Internals = func(c any) any { return (*internals)(c.(*Context)) } }

// Tables returns the stored table entries, or nil.
func (c *internals) Tables() Entries { return c.tables }

// StoredReplies returns the entity's deferred replies that are still pending, or nil if there are none.
func (c *internals) StoredReplies() StoredReplies { return c.stored }

// SetTime changes the value that [Context.Time] returns.
func (c *internals) SetTime(now time.Time) { c.now = now }

// AddReply defers or completes a reply.
func (c *internals) AddReply(change ReplyChange) {
	rare := (*Context)(c).writeRare()
	rare.replies = append(rare.replies, change)
}

// AddJournal appends to a journal or clears it.
func (c *internals) AddJournal(change JournalChange) {
	rare := (*Context)(c).writeRare()
	rare.journaled = append(rare.journaled, change)
}

// SetTraceparent changes the value that [Context.Traceparent] returns.
func (c *internals) SetTraceparent(traceparent string) {
	(*Context)(c).writeRare().traceparent = traceparent
}

// Saga returns the handler's part in sagas. Unless create is set, it may return nil if there is none.
func (c *internals) Saga(create bool) *entityext.SagaRun {
	if c.rare == nil && !create {
		return nil
	}
	return &(*Context)(c).writeRare().saga
}
