package model

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Definer is a kind, with or without its Go types.
type Definer interface{ Definition() *Definition }

// Registry is the validated set of a node's kinds. It is safe for concurrent use. Each deploy stores a new
// [Snapshot], so callers can compare snapshot pointers to tell whether the kinds have changed.
type Registry struct {
	atomic.Pointer[Snapshot]
	// CatchUp waits until the registry has every deploy that was finished before the call. It is nil if kinds
	// cannot be deployed. Set it before the registry is used.
	CatchUp func() error
	// History is nil if the registry does not belong to a node. Set it before the registry is used.
	History History

	report func(carrier proto.Message, rejection *Rejection) proto.Message
}

// Snapshot is the content of a registry between two deploys. It is immutable once it is in use.
type Snapshot struct {
	Kinds map[string]*Definition
	// Sinks and Sources hold the settings that kinds declare in code, as one JSON object per sink or source
	// name.
	Sinks, Sources map[string]string
	// CompiledCallers maps each sink that a compiled kind declares to one such kind.
	CompiledCallers map[string]string
	// KindMessages holds the [Definition.Messages] of every kind, by the kind's name.
	KindMessages map[string]Messages
	// Messages holds one definition of each message that the deployed apps have. See [Registry.Types].
	Messages Messages
}

// NewRegistry validates the kinds. Its error lists every problem found.
func NewRegistry(kinds ...Definer) (*Registry, error) {
	r := &Registry{}
	messages := make(map[string]Messages, len(kinds))
	r.Store(&Snapshot{Kinds: make(map[string]*Definition, len(kinds)), KindMessages: messages})
	var errs []error
	for i, k := range kinds {
		var d *Definition
		if k != nil {
			d = k.Definition()
		}
		if d == nil {
			errs = append(errs, fmt.Errorf("kind %d of %d is nil: make kinds with NewKind", i+1, len(kinds)))
			continue
		}
		d.registered.Store(true)
		for _, err := range append(d.check(), d.checkFieldTypes()...) {
			errs = append(errs, fmt.Errorf("kind %q: %w", d.name, err))
		}
		if _, twice := r.kinds()[d.name]; twice {
			errs = append(errs, fmt.Errorf("kind %q is registered twice", d.name))
		}
		r.kinds()[d.name] = d
		messages[d.name] = d.Messages
	}
	errs = append(errs, r.declare()...)
	for _, name := range r.Kinds() {
		for _, err := range r.kinds()[name].checkProjections(r) {
			errs = append(errs, fmt.Errorf("kind %q: %w", name, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *Registry) kinds() map[string]*Definition { return r.Load().Kinds }

// Kind returns the kind with the given name, or nil if it is not registered.
func (r *Registry) Kind(name string) *Definition { return r.kinds()[name] }

// Find is like Kind, but returns an INVALID error if the kind is not registered, so that a misspelled name
// does not look like an empty entity. The error lists the registered kinds. Before a node reports a kind as
// unknown, it catches up with the cluster's latest deploys and looks again. If it cannot catch up, Find
// returns NOT_EXECUTED.
func (r *Registry) Find(name string) (*Definition, error) {
	if def := r.kinds()[name]; def != nil {
		return def, nil
	}
	// The kind may have been deployed a moment ago, and another node may already have executed its commands.
	// Catch up with the cluster's latest deploys before reporting that the kind does not exist.
	if catchUp := r.CatchUp; catchUp != nil {
		if err := catchUp(); err != nil {
			return nil, err
		}
		if def := r.kinds()[name]; def != nil {
			return def, nil
		}
	}
	registered := strings.Join(r.Kinds(), ", ")
	if registered == "" {
		registered = "none"
	}
	return nil, Errorf(Invalid, "kind %.64q is not registered; registered: %s", name, registered)
}

// All yields the definitions of all kinds, in no particular order.
func (r *Registry) All() iter.Seq[*Definition] { return maps.Values(r.kinds()) }

// Kinds returns the sorted names of all kinds, except Writ's internal ones.
func (r *Registry) Kinds() []string {
	kinds := r.kinds()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(kinds)), func(name string) bool { return kinds[name].Options.Internal })
}

// Sinks returns the settings of the declared sinks, as JSON objects by name. The caller must not modify the
// map.
func (r *Registry) Sinks() map[string]string { return r.Load().Sinks }

// Sources is like [Registry.Sinks], but for sources. Their settings include their routes.
func (r *Registry) Sources() map[string]string { return r.Load().Sources }

// Carry registers fn, on every kind that is not internal, as the handler of the given event type. That event
// wraps ("carries") a command, which fn runs. Such a command is deduplicated like any event, by its position
// in its lane, so the idempotency window does not apply to it.
func (r *Registry) Carry(event proto.Message, fn func(def *Definition, run *Run, state, event proto.Message) error) {
	for _, def := range r.kinds() {
		if def.Options.Internal {
			continue
		}
		def.carrier.Store(&Handler{Type: TypeOf(event), Func: func(run *Run, state, event proto.Message) (proto.Message, error) {
			return nil, fn(def, run, state, event)
		}})
	}
}

// SetReport sets the function that [Registry.Report] calls. Call it before the registry is used.
func (r *Registry) SetReport(fn func(carrier proto.Message, rejection *Rejection) proto.Message) {
	r.report = fn
}

// Report builds the event that tells a command's sender the outcome of its deferred reply, if the command
// arrived wrapped in an event. carrier is that wrapping event, and rejection is nil if the command succeeded.
// Report returns nil if the sender does not need to be told.
func (r *Registry) Report(carrier proto.Message, rejection *Rejection) proto.Message {
	if r.report == nil {
		return nil
	}
	return r.report(carrier, rejection)
}

// History knows the fields and commands that the kinds have had in any version.
type History interface {
	// DropRemoved drops the removed fields from a stored message that a kind is about to handle. It reports
	// whether the kind may handle the rest, which is false if a newer version has written a part of it. The emitter
	// is the kind that has written the message.
	DropRemoved(kind, emitter string, m proto.Message) bool
	// Message returns a message of a kind with every field that it has had, or nil. The kind "" stands for any.
	Message(kind string, name protoreflect.FullName) protoreflect.MessageDescriptor
	// KeyNames maps every command that a kind has had to the name under which its keys are stored, or to "".
	KeyNames(kind string) map[string]string
}

// DropRemoved is like [Registry.DropRemovedFrom] for a message that the kind itself has written.
func (r *Registry) DropRemoved(kind string, m proto.Message, caughtUp *bool) (known bool, _ error) {
	return r.DropRemovedFrom(kind, kind, m, caughtUp)
}

// DropRemovedFrom calls [History.DropRemoved], or returns false if there is no history. The registry may be nil.
//
// A deploy that this node has not seen yet may have brought a field back, so it first catches up, and returns
// NOT_EXECUTED if it cannot. Messages that are all stored already can share caughtUp, and so one request.
func (r *Registry) DropRemovedFrom(kind, emitter string, m proto.Message, caughtUp *bool) (known bool, _ error) {
	if r == nil || r.History == nil {
		return false, nil
	}
	if !*caughtUp {
		if !r.History.DropRemoved(kind, emitter, proto.Clone(m)) {
			return false, nil
		}
		if err := r.CatchUp(); err != nil {
			return false, err
		}
		*caughtUp = true
	}
	return r.History.DropRemoved(kind, emitter, m), nil
}

// KeyName returns the name under which a kind stores or has stored a command's idempotency keys, or "".
func (r *Registry) KeyName(kind, command string) string {
	if r.History == nil {
		return ""
	}
	return r.History.KeyNames(kind)[command]
}

// KeyedCommands returns the commands for which a kind stores or has stored idempotency keys, sorted.
func (r *Registry) KeyedCommands(kind string) []string {
	if r.History == nil {
		return nil
	}
	names := r.History.KeyNames(kind)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(command string) bool { return names[command] == "" })
}
