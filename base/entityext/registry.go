package entityext

import (
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Registry holds the internal fields of an entity.Registry. D is *entity.Definition, which this package cannot
// import. Each deploy stores a new [Snapshot], so callers can compare snapshot pointers to tell whether the
// kinds have changed.
type Registry[D any] struct {
	atomic.Pointer[Snapshot[D]]
	// CatchUp waits until the registry has every deploy that was finished before the call. It is nil if kinds
	// cannot be deployed. Set it before the registry is used.
	CatchUp func() error
	// History is nil if the registry does not belong to a node. Set it before the registry is used.
	History History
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
func (r *Registry[D]) DropRemoved(kind string, m proto.Message, caughtUp *bool) (known bool, _ error) {
	return r.DropRemovedFrom(kind, kind, m, caughtUp)
}

// DropRemovedFrom calls [History.DropRemoved], or returns false if there is no history. The registry may be nil.
//
// A deploy that this node has not seen yet may have brought a field back, so it first catches up, and returns
// NOT_EXECUTED if it cannot. Messages that are all stored already can share caughtUp, and so one request.
func (r *Registry[D]) DropRemovedFrom(kind, emitter string, m proto.Message, caughtUp *bool) (known bool, _ error) {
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
func (r *Registry[D]) KeyName(kind, command string) string {
	if r.History == nil {
		return ""
	}
	return r.History.KeyNames(kind)[command]
}

// KeyedCommands returns the commands for which a kind stores or has stored idempotency keys, sorted.
func (r *Registry[D]) KeyedCommands(kind string) []string {
	if r.History == nil {
		return nil
	}
	names := r.History.KeyNames(kind)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(command string) bool { return names[command] == "" })
}

// Snapshot is the content of a registry between two deploys. It is immutable once it is in use.
type Snapshot[D any] struct {
	Kinds map[string]D
	// Sinks and Sources hold the settings that kinds declare in code, as one JSON object per sink or source
	// name.
	Sinks, Sources map[string]string
	// CompiledCallers maps each sink that a compiled kind declares to one such kind.
	CompiledCallers map[string]string
	// KindMessages holds the [Kind.Messages] of every kind, by the kind's name.
	KindMessages map[string]Messages
	// Messages holds one definition of each message that the deployed apps have. See [Registry.Types].
	Messages Messages
}
