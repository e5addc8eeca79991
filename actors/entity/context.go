package entity

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/entityext"
)

// Context gives a handler information about the current call and lets it emit
// events, set timers and reject. It is valid until the handler returns and must
// not be shared. A handler uses these methods:
//
//   - About the entity: [Context.ID], [Context.Tenant], [Context.Self] and [Context.Exists].
//   - About the message: [Context.Time], [Context.Caller], [Context.Source] and [Context.Due].
//   - To refuse it: [Context.Reject], [Context.RejectWith], [Context.Invalid], [Context.NotYet] and [Context.Ignore].
//   - To emit an event that has no declaration: [Context.Emit], [Context.EmitWithKey] and [Context.EmitWith].
//   - To act later: [Context.SetTimer], [Context.MoveTimer], [Context.CancelTimer] and [Context.ReplyLater].
//   - To remove the entity: [Context.Delete].
//   - For diagnostics: [Context.Log] and [Context.Traceparent].
//
// A handler must not call the methods that are marked as deprecated, such as Abort, Try and Timers.
type Context struct {
	self    Ref
	source  Ref
	caller  *Caller
	now     time.Time
	due     time.Time
	emitted []Emission
	timers  []TimerChange
	stored  StoredReplies
	deleted bool
	contextPart
	tables  Entries
	entries changedEntries
	failure error
	rare    *rareChanges // nil until it is needed
}

// rareChanges holds the results that few handlers produce. They are allocated separately to keep Context
// small, because a Context is allocated for every message.
type rareChanges struct {
	logged      []slog.Record
	replies     []ReplyChange
	journaled   []JournalChange
	traceparent string
	saga        entityext.SagaRun
	inSaga      sagaHandler
}

func (c *Context) readRare() rareChanges {
	if c.rare == nil {
		return rareChanges{}
	}
	return *c.rare
}

func (c *Context) writeRare() *rareChanges {
	if c.rare == nil {
		c.rare = &rareChanges{}
	}
	return c.rare
}

// Emission is an event that a handler has emitted.
//
// Deprecated: Only Writ's runtime uses this.
type Emission struct {
	To    Ref
	Event proto.Message
	// Key is the idempotency key that was passed to [Context.EmitWithKey]. It is valid only if Keyed is set.
	Key   string
	Keyed bool
	// Deadline and NewChain are those of [EmitOptions].
	Deadline time.Time
	NewChain bool
}

// NewContext returns the context for one call of a handler. The source is the emitter of the event being
// handled, or zero for a command.
//
// Deprecated: Only Writ's runtime uses this.
func NewContext(self, source Ref, now time.Time) *Context {
	return &Context{self: self, source: source, now: now}
}

// Emitted returns the events emitted so far, in order.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Emitted() []Emission { return c.emitted }

// Self names the entity that handles the message.
func (c *Context) Self() Ref { return c.self }

// ID is the id of the entity that handles the message.
func (c *Context) ID() string { return c.self.ID }

// Tenant is the entity's tenant. Events that the entity emits stay within that tenant.
func (c *Context) Tenant() string { return c.self.Tenant }

// Source names the emitter of the event being handled. It is zero in a command.
func (c *Context) Source() Ref { return c.source }

// Time is the leader's wall clock when work on the message began, UTC.
func (c *Context) Time() time.Time { return c.now }

// Emit sends an event to another entity, or to the entity itself. The event
// commits together with the state and is applied by its destination once. The
// message must not be changed afterwards.
func (c *Context) Emit(to Address, event proto.Message) {
	c.emitted = append(c.emitted, Emission{To: Ref{Tenant: c.self.Tenant, Kind: to.Kind, ID: to.ID}, Event: event})
}

// EmitWithKey is [Context.Emit] for an event that stands for one external
// effect, such as the payment of an order. Sinks send the key, for example
// "charge/"+c.ID(), as the call's idempotency key. A receiver that deduplicates
// by key then acts once, whatever led to the event, even if a restored cluster
// emits it again.
//
// The key is a string of 1 to 1024 bytes. It must be unique to this effect among the tenant's keys at that
// receiver. Writ itself does not deduplicate by it. If the destination is an entity and the event leads to
// calls to sinks, the keys of those calls are derived from this key.
func (c *Context) EmitWithKey(to Address, event proto.Message, key string) {
	c.Emit(to, event)
	e := &c.emitted[len(c.emitted)-1]
	e.Key, e.Keyed = key, true
}

// EmitOptions are the optional properties of a request to a sink or an entity.
type EmitOptions struct {
	// Key, if not empty, is the idempotency key, as in [Context.EmitWithKey].
	Key string
	// Deadline, if not zero, ends a request that has certainly had no effect by then: it is never sent afterwards,
	// and its answer has Expired set. A request that may have taken effect is still repeated or parked, so it can
	// succeed after its deadline. An ordinary event cannot have one. Compute it from [Context.Time].
	Deadline time.Time
	// NewChain makes the request the first of a new chain of events. A chain is parked with HOP_LIMIT after 64 events,
	// which stops an endless loop. Set it if each answer's handler sends the next request, and the work has an end.
	NewChain bool
}

// EmitWith is [Context.Emit] with options.
func (c *Context) EmitWith(to Address, event proto.Message, options EmitOptions) {
	c.Emit(to, event)
	e := &c.emitted[len(c.emitted)-1]
	e.Key, e.Keyed, e.Deadline = options.Key, options.Key != "", options.Deadline
	e.NewChain = options.NewChain
}

// Exists reports whether the entity had a state before this message. It is false if the entity has never been
// used, if all its messages were rejected or ignored, or if it is deleted. Only the handlers of commands,
// events and the deadlines of deferred replies can call it. Calling it in a query or in the fold of a read
// model makes that handler fail.
func (c *Context) Exists() bool {
	existence := entityext.Of(c).Existence
	if existence == entityext.Unknown {
		c.fail(errors.New("only the handlers of commands, events and deadlines can call Exists"))
	}
	return existence == entityext.Present
}

// Ignore returns the error with which an event's handler accepts the event without any effect:
//
//	if !c.Exists() {
//		return c.Ignore() // a late answer to a deleted entity
//	}
//
// The event counts as applied, so its lane continues with the next event. The handler's changes, events and
// timers are dropped, and an entity that does not exist is not created. Only an event's handler may return
// this error; any other handler that returns it fails.
func (c *Context) Ignore() error {
	if c.source == (Ref{}) {
		// Only an event can be ignored, and this handler is not handling one. Return a new error with the
		// same text, which the runtime does not recognize as ErrIgnored and so treats as a failure.
		return errors.New(entityext.ErrIgnored.Error())
	}
	return entityext.ErrIgnored
}

// Delete deletes the entity. When the handler returns nil, the state, tables and
// journals are removed and the timers are cancelled; the next message sees the kind's
// initial state. The version and event sequence numbers keep counting,
// idempotency keys are kept for their window, and applied events stay recorded,
// so an old command or event is still recognized as a duplicate.
//
// While the entity has an open saga, the message is rejected with [SagaOpen] instead. A saga's last handler can
// delete the entity, but that has no effect while another saga is open.
func (c *Context) Delete() { c.deleted = true }

// Deleted reports whether the handler has called [Context.Delete].
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Deleted() bool { return c.deleted }

// Reject returns the error with which a handler rejects a message. For a
// command, the rejection is stored as its outcome. For an event, it counts as a
// failed delivery, which is retried and eventually parks the lane. To decline
// an event for a business reason, accept it and emit a compensating event
// instead.
func (c *Context) Reject(code Code, reason, format string, args ...any) error {
	return &Rejection{Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}
}
