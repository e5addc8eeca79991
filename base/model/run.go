package model

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
)

// Run is the data of one run of a handler: what the handler is told, and what it has done so far.
//
// entity.Context is this type with other methods, so a pointer converts in both directions. All fields are unexported,
// because applications would see them.
type Run struct {
	self    Ref
	source  Ref
	caller  *Caller
	now     time.Time
	due     time.Time
	emitted []Emission
	timers  []TimerChange
	stored  StoredReplies
	deleted bool
	env     Env
	tables  Entries
	entries changedEntries
	failure error
	rare    *rareChanges // nil until it is needed
}

// rareChanges holds the results that few handlers produce. They are allocated separately to keep Run
// small, because a Run is allocated for every message.
type rareChanges struct {
	logged      []slog.Record
	replies     []ReplyChange
	journaled   []JournalChange
	traceparent string
	saga        SagaRun
	gaps        gaps
	retry       *Retry
}

func (r *Run) readRare() rareChanges {
	if r.rare == nil {
		return rareChanges{}
	}
	return *r.rare
}

func (r *Run) writeRare() *rareChanges {
	if r.rare == nil {
		r.rare = &rareChanges{}
	}
	return r.rare
}

// NewRun returns the data for one run of a handler. The source is the emitter of the event being
// handled, or zero for a command.
func NewRun(self, source Ref, now time.Time) *Run {
	return &Run{self: self, source: source, now: now}
}

// Env holds what the runtime and the function of a [Handler] tell each other about a run.
type Env struct {
	Existence Existence
	// Registry is nil outside a node.
	Registry *Registry
	// Urgency may be nil.
	Urgency Urgency
	// Memory is nil outside a node, and in a query.
	Memory MemoryGuard
	// Sagas is nil outside a node.
	Sagas SagaGuard
	// Running is nil in a query.
	Running SagaFinder
	// Worker names the worker that has run the handler, if one has.
	Worker string
	// Result is what that worker has returned, or nil.
	Result WorkerResult
	// Undo is set if the message is a saga's undo.
	Undo     bool
	caughtUp bool
}

// MemoryGuard reserves memory for the messages that are decoded while a handler runs.
type MemoryGuard interface {
	// CheckDecoded takes their sizes in both forms. After an error, the handler must stop, and can be run again later.
	CheckDecoded(encoded int, decoded int64) error
}

// DropRemoved calls [Registry.DropRemoved] for a message that was stored before the handler began.
func (e *Env) DropRemoved(kind string, m proto.Message) (known bool, _ error) {
	return e.Registry.DropRemoved(kind, m, &e.caughtUp)
}

// Existence tells whether an entity has a state.
type Existence uint8

// These are the values of Existence. It is Unknown while a query handler or a read model's fold function runs.
const (
	Unknown Existence = iota
	Absent
	Present
)

// Env returns the run's environment, which the caller may change.
func (r *Run) Env() *Env { return &r.env }

// Self names the entity that handles the message.
func (r *Run) Self() Ref { return r.self }

// Source names the emitter of the event being handled. It is zero in a command.
func (r *Run) Source() Ref { return r.source }

// Time is the leader's wall clock when work on the message began, UTC.
func (r *Run) Time() time.Time { return r.now }

// SetTime changes the value that [Run.Time] returns.
func (r *Run) SetTime(now time.Time) { r.now = now }

// Caller returns the sender of a command, or the zero value.
func (r *Run) Caller() Caller {
	if r.caller == nil {
		return Caller{}
	}
	return *r.caller
}

// SetCaller sets the value that [Run.Caller] returns. That value must not be modified afterwards.
func (r *Run) SetCaller(from *Caller) { r.caller = from }

// Due returns when the timer whose command is handled was due, or zero.
func (r *Run) Due() time.Time { return r.due }

// SetDue sets the value that [Run.Due] returns.
func (r *Run) SetDue(due time.Time) { r.due = due }

// Traceparent returns the W3C traceparent of the message, or "".
func (r *Run) Traceparent() string { return r.readRare().traceparent }

// SetTraceparent sets the value that [Run.Traceparent] returns, unless it is empty.
func (r *Run) SetTraceparent(traceparent string) {
	if traceparent != "" {
		r.writeRare().traceparent = traceparent
	}
}

// Emission is an event that a handler has emitted.
type Emission struct {
	To    Ref
	Event proto.Message
	// Key is the idempotency key that was passed to entity.Context.EmitWithKey. It is valid only if Keyed is set.
	Key   string
	Keyed bool
	// Deadline and NewChain are those of entity.EmitOptions.
	Deadline time.Time
	NewChain bool
}

// Emit emits an event. The caller may set the remaining fields of the result until it emits the next one.
func (r *Run) Emit(to Address, event proto.Message) *Emission {
	r.emitted = append(r.emitted, Emission{To: Ref{Tenant: r.self.Tenant, Kind: to.Kind, ID: to.ID}, Event: event})
	return &r.emitted[len(r.emitted)-1]
}

// Emitted returns the events emitted so far, in order.
func (r *Run) Emitted() []Emission { return r.emitted }

// Delete deletes the entity if the handler succeeds.
func (r *Run) Delete() { r.deleted = true }

// Deleted reports whether the handler has called [Run.Delete].
func (r *Run) Deleted() bool { return r.deleted }

// ErrIgnored is the error that [Run.Ignore] returns in an event's handler. It tells the runtime to drop the
// handler's changes and count the event as applied. Its text is meant for another case: if any other handler
// calls Ignore, it gets a different error with the same text, which the runtime treats as a failure.
var ErrIgnored = errors.New("only the handler of an event can call Ignore")

// Ignore returns the error with which an event's handler accepts the event without any effect.
func (r *Run) Ignore() error {
	if r.source == (Ref{}) {
		// Only an event can be ignored, and this handler is not handling one. Return a new error with the
		// same text, which the runtime does not recognize as ErrIgnored and so treats as a failure.
		return errors.New(ErrIgnored.Error())
	}
	return ErrIgnored
}

// Fail aborts the handler with a panic. See [Run.Failure].
func (r *Run) Fail(err error) {
	r.failure = err
	panic(err)
}

// Abort sets the error that [Run.Failure] returns.
func (r *Run) Abort(err error) { r.failure = err }

// Failure returns the error with which the handler was aborted. The handler fails
// with this error even if it recovered from the panic, because the handler could otherwise mistake an
// unreadable entry for a missing one.
func (r *Run) Failure() error { return r.failure }

// Retry names the command of a source's record that an operator has retried.
type Retry struct {
	// Command is the type under which the command's keys are stored.
	Command, Key string
}

const retryLabel = " (retry "

// RetryOf returns the retries of a stored key, which may itself be a retry's.
func RetryOf(commandType, key string) Retry {
	command, _, _ := strings.Cut(commandType, retryLabel)
	return Retry{command, key}
}

// Type returns the command type under which the key stores the nth retry, counting from 1. No client can send that
// type, so the key's first outcome stays the answer to every duplicate.
func (r Retry) Type(n int) string { return fmt.Sprint(r.Command, retryLabel, n, ")") }

// SetRetry notes that [Run.Try] has executed a retried command, so that the entity's history shows it.
func (r *Run) SetRetry(retry Retry) { r.writeRare().retry = &retry }

// Retry returns what [Run.SetRetry] has noted, or nil.
func (r *Run) Retry() *Retry {
	if r.rare == nil {
		return nil
	}
	return r.rare.retry
}

// Try runs the command handler h from within an event's handler. If h returns an error, Try undoes its
// changes to state and to the run, so that the event can still be applied without the command's effects.
func (r *Run) Try(h *Handler, state, command proto.Message) error {
	before, saved := *r, proto.Clone(state)
	r.entries = slices.Clone(r.entries)
	if r.rare != nil {
		r.rare = new(*r.rare)
	}
	r.source = Ref{} // hide the event's emitter, because a command has none
	_, err := h.Call(r, state, command)
	r.source = before.source
	if err != nil {
		before.failure = r.failure
		*r = before
		proto.Reset(state)
		proto.Merge(state, saved)
	}
	return err
}
