package entity

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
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
type Context model.Run

func (c *Context) run() *model.Run { return (*model.Run)(c) }

func (c *Context) fail(err error) { c.run().Fail(err) }

// Self names the entity that handles the message.
func (c *Context) Self() Ref { return c.run().Self() }

// ID is the id of the entity that handles the message.
func (c *Context) ID() string { return c.Self().ID }

// Tenant is the entity's tenant. Events that the entity emits stay within that tenant.
func (c *Context) Tenant() string { return c.Self().Tenant }

// Source names the emitter of the event being handled. It is zero in a command.
func (c *Context) Source() Ref { return c.run().Source() }

// Time is the leader's wall clock when work on the message began, UTC.
func (c *Context) Time() time.Time { return c.run().Time() }

// Emit sends an event to another entity, or to the entity itself. The event
// commits together with the state and is applied by its destination once. The
// message must not be changed afterwards.
func (c *Context) Emit(to Address, event proto.Message) { c.run().Emit(to, event) }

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
	e := c.run().Emit(to, event)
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
	e := c.run().Emit(to, event)
	e.Key, e.Keyed, e.Deadline = options.Key, options.Key != "", options.Deadline
	e.NewChain = options.NewChain
}

// Exists reports whether the entity had a state before this message. It is false if the entity has never been
// used, if all its messages were rejected or ignored, or if it is deleted. Only the handlers of commands,
// events and the deadlines of deferred replies can call it. Calling it in a query or in the fold of a read
// model makes that handler fail.
func (c *Context) Exists() bool {
	existence := c.run().Env().Existence
	if existence == model.Unknown {
		c.fail(errors.New("only the handlers of commands, events and deadlines can call Exists"))
	}
	return existence == model.Present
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
func (c *Context) Ignore() error { return c.run().Ignore() }

// Delete deletes the entity. When the handler returns nil, the state, tables and
// journals are removed and the timers are cancelled; the next message sees the kind's
// initial state. The version and event sequence numbers keep counting,
// idempotency keys are kept for their window, and applied events stay recorded,
// so an old command or event is still recognized as a duplicate.
//
// While the entity has an open saga, the message is rejected with [SagaOpen] instead. A saga's last handler can
// delete the entity, but that has no effect while another saga is open.
func (c *Context) Delete() { c.run().Delete() }

// Reject returns the error with which a handler rejects a message. For a
// command, the rejection is stored as its outcome. For an event, it counts as a
// failed delivery, which is retried and eventually parks the lane. To decline
// an event for a business reason, accept it and emit a compensating event
// instead.
func (c *Context) Reject(code Code, reason, format string, args ...any) error {
	return model.Reject(code, reason, format, args...)
}

// RejectWith is like [Context.Reject], and adds details that are stored and replayed with the rejection.
func (c *Context) RejectWith(details Details, code Code, reason, format string, args ...any) error {
	return model.Reject(code, reason, format, args...).With(details)
}

// Invalid returns the error with which a handler refuses a malformed command or query; combine several with
// [errors.Join]. Nothing is stored, so the corrected command can reuse the key. A key whose outcome is
// already stored is replayed without calling the handler, even if validation has since become stricter.
//
// Use Invalid only for checks on the message itself. Use [Context.Reject] for checks that depend on state or
// time. Invalid stores no outcome, so a delayed copy of the command could pass such a check later and be
// executed.
//
// For an event or a timer, the error counts as a failure. If the command came from a source, the source lists
// the error among its problems.
func (c *Context) Invalid(field, format string, args ...any) error {
	return &FieldError{Field: field, Problem: fmt.Sprintf(format, args...)}
}

// NotYet returns the error with which a handler asks for the message to be
// retried after a delay, which is clamped to between 10 ms and 5 minutes.
// Nothing is stored, and the idempotency key stays unused. The reason has the
// same format as a rejection's; callers find it in the detail "waits_for".
//
// The Go client retries a command or query until its deadline. A timer is postponed. An event, or a command
// from a Kafka or PostgreSQL source, waits and blocks its lane, so never wait for something that the same
// sender sends later. NotYet never causes a timer or lane to be parked, however long the wait.
func (c *Context) NotYet(pause time.Duration, reason, format string, args ...any) error {
	return model.Postpone(pause, reason, fmt.Sprintf(format, args...))
}

// Caller returns the sender of the command being handled. In the handler of an event or a query, it returns
// the zero value. For the emitter of an event, see [Context.Source].
func (c *Context) Caller() Caller { return c.run().Caller() }

// Log returns a logger for the handler. Its lines are written to the node's log when the handler's changes
// commit. Each line also names the entity, its version, the command's key or the event's emitter, and the
// trace. Nothing is written if the handler refuses or fails, or for a replay or a query. Lines are lost if
// the leader fails just after the commit, so emit an event for anything that must not be lost.
func (c *Context) Log() *slog.Logger { return c.run().Log() }

// Traceparent returns the W3C traceparent of the command, event or timer that is being handled, or "" if it
// is not traced. Use it for diagnostics only: a handler's decision must not depend on it.
func (c *Context) Traceparent() string { return c.run().Traceparent() }
