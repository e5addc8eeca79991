// Package entityext holds the parts of package entity's types that only Writ's own packages may use. Package
// entity cannot export them, because every name that it exports must stay compatible for users. It therefore
// embeds these parts under unexported names, and other packages reach them with [Of].
package entityext

import (
	"errors"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	appv1 "writ/proto/writ/app/v1"
)

// Part adds a value to the struct that embeds it, without adding an exported field or method.
type Part[T any] struct{ value T }

func (p *Part[T]) part() *T { return &p.value }

// Of returns the value of the [Part] that owner embeds.
func Of[T any](owner interface{ part() *T }) *T { return owner.part() }

// Kind holds the internal fields of an entity.Definition.
type Kind struct {
	// App and Hash name the app and the manifest that define the kind. They are empty for a compiled kind.
	App, Hash string
	// Messages holds the message types of that manifest. It is nil for a compiled kind.
	Messages Messages
	// EmitsTo names the other apps' kinds and the sinks to which that manifest may send messages.
	EmitsTo []string
	// FullRequests is set if that manifest's requests to sinks include their zeros.
	FullRequests bool
	// Portable converts the kind to and from its entry in an app's manifest. It holds a [Portable], but is
	// declared as "any" because the type argument is in package entity, which this package cannot import.
	Portable any
	// Tables has the message type of each declared table, by the table's name.
	Tables map[string]protoreflect.MessageType
	// FunctionReplies names the replies of the kind's sink functions, which are stored as protobuf.
	FunctionReplies []string
	// SinkReplies has the type of the reply to each declared request.
	SinkReplies map[SinkRequest]protoreflect.FullName
	// SinkDiscards says what may be dropped from those replies.
	SinkDiscards map[SinkRequest]commandjson.Discard
	// Requests lists the commands whose answers the kind handles.
	Requests []*appv1.Request
	// KeyedIndexes holds the field of each index on an enum, number, time or typed string. See package indexkey.
	KeyedIndexes map[string]protoreflect.FieldDescriptor
	// TableUpgrades holds the conversions of table entries from former message types. It is indexed by the
	// table's name, and then by the name of the former type.
	TableUpgrades map[string]map[string]TableUpgrade
}

// SinkRequest names one type of request to one sink.
type SinkRequest struct{ Sink, Type string }

// Handler holds the internal fields of an entity.Handler. H is *entity.Handler, which this package cannot
// import.
type Handler[H any] struct {
	// KeyName is the command name under which idempotency keys and pending replies are stored. For a renamed
	// command it is the original name, so that keys from before the renaming still match.
	KeyName string
	// FormerNames are the earlier full names of a command, oldest first.
	FormerNames []string
	// Deadline runs when a deferred reply of the command reaches its deadline. It may be nil.
	Deadline H
	// RequestedBy lists the kinds that may request a private command.
	RequestedBy []string
	// Saga is set if the command begins a saga. Steps then runs the step that [SagaRun.Input] names.
	Saga  *appv1.Saga
	Steps H
}

// Context holds the internal fields of an entity.Context. D is *entity.Definition.
type Context[D any] struct {
	Existence Existence
	// Registry is nil outside a node.
	Registry *Registry[D]
	// Urgency may be nil.
	Urgency Urgency
	// Sagas is nil outside a node.
	Sagas SagaGuard
	// Worker names the worker that has run the handler, if one has.
	Worker string
	// Result is what that worker has returned, or nil.
	Result WorkerResult
	// Undo is set if the message is a saga's undo.
	Undo     bool
	caughtUp bool
}

// DropRemoved calls [Registry.DropRemoved] for a message that was stored before the handler began.
func (c *Context[D]) DropRemoved(kind string, m proto.Message) (known bool, _ error) {
	return c.Registry.DropRemoved(kind, m, &c.caughtUp)
}

// Existence tells whether an entity has a state.
type Existence uint8

// These are the values of Existence. It is Unknown while a query handler or a read model's fold function runs.
const (
	Unknown Existence = iota
	Absent
	Present
)

// ErrIgnored is the error that Context.Ignore returns in an event's handler. It tells the runtime to drop the
// handler's changes and count the event as applied. Its text is meant for another case: if any other handler
// calls Ignore, it gets a different error with the same text, which the runtime treats as a failure.
var ErrIgnored = errors.New("only the handler of an event can call Ignore")

// Renamed returns a read-only view of a message that reports a different full name. A command's fingerprint
// includes its name, so a command that has been renamed needs this view to keep the same fingerprints.
func Renamed(m proto.Message, name string) proto.Message {
	if string(proto.MessageName(m)) == name {
		return m
	}
	return renamed{m.ProtoReflect(), protoreflect.FullName(name)}
}

type renamed struct {
	protoreflect.Message
	name protoreflect.FullName
}

func (r renamed) ProtoReflect() protoreflect.Message { return r }

func (r renamed) Descriptor() protoreflect.MessageDescriptor {
	return renamedDescriptor{r.Message.Descriptor(), r.name}
}

type renamedDescriptor struct {
	protoreflect.MessageDescriptor
	name protoreflect.FullName
}

func (d renamedDescriptor) FullName() protoreflect.FullName { return d.name }

// WhyExpired returns the text that a handler gets for a request whose deadline has passed. lastError may be empty.
func WhyExpired(lastError string) string {
	const text = "not sent: its deadline has passed"
	if lastError == "" {
		return text
	}
	return text + "; the last error was: " + lastError
}
