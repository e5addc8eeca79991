package entity

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// Kind is the definition of an entity kind whose state is the message S. Define
// it once at start and pass it to [NewRegistry], which checks it.
type Kind[S proto.Message] struct{ def *Definition }

// NewKind begins the definition of a kind. Its name is 1 to 64 letters, digits,
// '-', '_' or '.'.
func NewKind[S proto.Message](name string, options ...KindOption) *Kind[S] {
	var zero S
	k := &Kind[S]{model.NewDefinition(name, model.TypeOf(zero))}
	for _, o := range options {
		if o == nil {
			k.def.Wrong("an option is nil")
			continue
		}
		o(k.def)
	}
	return k
}

// Definition returns the untyped definition that the runtime works with; nil if
// the kind was not created by [NewKind].
func (k *Kind[S]) Definition() *Definition {
	if k == nil {
		return nil
	}
	return k.def
}

// KindOption changes a kind's defaults.
type KindOption func(*Definition)

// Window sets the minimum time for which the kind's idempotency keys are
// remembered.
func Window(d time.Duration) KindOption { return func(def *Definition) { def.Options.Window = d } }

// Schema sets the version number stored beside the kind's states and events.
func Schema(version uint32) KindOption { return func(def *Definition) { def.Options.Schema = version } }

// HandleOption changes how one command is treated.
type HandleOption func(*Handler)

// AtLeastOnce turns off deduplication for a command that is harmless to repeat.
// The command needs no idempotency key, and a retry executes it again.
func AtLeastOnce() HandleOption { return func(h *Handler) { h.AtLeastOnce = true } }

// Handle defines the handler of command C, whose reply is R. Like [On] and
// [Read], it must be called before [NewRegistry], which reports invalid
// definitions. Calling it later panics.
func Handle[S, C, R proto.Message](k *Kind[S], fn func(*Context, S, C) (R, error), options ...HandleOption) {
	h := replying(fn)
	for _, o := range options {
		if o == nil {
			k.def.Wrong("an option of command %s is nil", h.Name())
			continue
		}
		o(h)
	}
	var reply R
	k.def.AddCommand(h, fn == nil, reply)
}

// On defines the handler of event E.
func On[S, E proto.Message](k *Kind[S], fn func(*Context, S, E) error) {
	k.def.AddEvent(model.NewHandler(func(r *model.Run, s proto.Message, event E) error {
		return fn((*Context)(r), s.(S), event)
	}), fn == nil)
}

// Read defines the handler of query Q, whose answer is R. The handler must not change the state.
func Read[S, Q, R proto.Message](k *Kind[S], fn func(S, Q) (R, error)) {
	var reply R
	k.def.AddQuery(replying(func(_ *Context, s S, q Q) (R, error) { return fn(s, q) }), fn == nil, reply)
}

// replying wraps a typed command or query function in a Handler.
func replying[S, M, R proto.Message](fn func(*Context, S, M) (R, error)) *Handler {
	var zero M
	return &Handler{Type: model.TypeOf(zero), Func: func(r *model.Run, s, m proto.Message) (proto.Message, error) {
		reply, err := fn((*Context)(r), s.(S), m.(M))
		if err != nil {
			return nil, err
		}
		return reply, nil
	}}
}

// Handler is the untyped handler of one command, event or query. Applications do not use it directly.
//
// Its fields Type and Reply are the types of its messages. Its field AtLeastOnce and its method Private report the
// options of those names.
type Handler = model.Handler

// Definition is a kind without its Go types. It is immutable once registered and safe for concurrent use.
// Applications define kinds through [Kind], and do not use it directly.
//
// Its methods Name, NewState, Schema, Window, PurgesDeleted, IdleExpiry and AllowsGaps return the kind's settings.
// Commands, Events, Queries, FormerStates, SinkMessages and Indexes list what it declares. Command, Event and Query
// find a [Handler], and IndexRevision finds the revision of an index.
type Definition = model.Definition

// Definer is implemented by every [Kind], so that kinds with different state types can be passed in one list.
//
// Its method Definition returns the kind's [Definition].
type Definer = model.Definer

// Registry is the validated set of a node's kinds. It is safe for concurrent use. A running node updates its
// own registry when an app is deployed; no other registry ever changes.
//
// Its methods Kind and Find return the [Definition] of one kind, All yields all of them, and Kinds lists their names.
type Registry = model.Registry

// NewRegistry validates the kinds. Its error lists every problem found.
func NewRegistry(kinds ...Definer) (*Registry, error) { return model.NewRegistry(kinds...) }

// Private prevents clients from sending a command: the API refuses it, and the OpenAPI document leaves it
// out. The command is accepted only from:
//
//   - the entity's own timers;
//   - the sources named in the arguments, and sources with a [Source.Route] to the command;
//   - entities of the kinds that [RequestedBy] names;
//   - batch jobs ("writ entities send");
//   - an operator who has the permission "repair" and uses "writ submit --private".
//
// If the handler rejects the command of a timer that does not repeat, the timer is parked, because no client
// would see the rejection.
func Private(sources ...string) HandleOption { return func(h *Handler) { h.Restrict(sources, nil) } }

// RequestedBy makes a command [Private], and accepts it as a request from entities of the given kinds.
func RequestedBy(kinds ...string) HandleOption { return func(h *Handler) { h.Restrict(nil, kinds) } }

// FormerName declares the full name that a command had before its message was renamed or moved to another
// package:
//
//	Grant.Handle(k, grant, entity.FormerName("lab.v1.Grant"))
//
// Idempotency keys are scoped by the command's name. Without this option, a command that is sent before the
// rename is deployed and retried afterwards would be executed twice. With it, both names share their keys,
// and the handler also gets the commands and timers that have the former name. The message must keep its
// field numbers and types.
//
// Keys continue to be stored under the former name, which makes a rolling deploy and its rollback safe. Keep
// the option for good, like a reserved field number. If the command moves again, add a second FormerName
// after the first.
func FormerName(name string) HandleOption {
	return func(h *Handler) { h.FormerNames = append(h.FormerNames, name) }
}

// PurgeDeleted removes all traces of a deleted entity once its idempotency window has passed. These are its
// tombstone (the version and event counters), the lanes on which it sent or received events, and the records
// of which of those events were applied. Without this option, the tombstone is kept forever.
//
// An id that is used again after the purge begins at version 0. Its events get new ids, and late copies of
// the old entity's events have no effect.
func PurgeDeleted() KindOption { return func(def *Definition) { def.Options.PurgesDeleted = true } }

// ExpireIdle deletes an entity that has committed nothing for the given time, as [Context.Delete] would. No
// handler runs. A timer, an undelivered event or an undelivered answer to one keeps the entity alive, but reads
// do not. Combine it with [PurgeDeleted] to leave nothing behind.
func ExpireIdle(after time.Duration) KindOption {
	return func(def *Definition) { def.ExpireIdle(after) }
}
