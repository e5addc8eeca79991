package entity

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/entityext"
	"writ/base/fieldtype"
)

// Kind is the definition of an entity kind whose state is the message S. Define
// it once at start and pass it to [NewRegistry], which checks it.
type Kind[S proto.Message] struct{ def *Definition }

// NewKind begins the definition of a kind. Its name is 1 to 64 letters, digits,
// '-', '_' or '.'.
func NewKind[S proto.Message](name string, options ...KindOption) *Kind[S] {
	var zero S
	k := &Kind[S]{def: &Definition{
		name:     name,
		state:    messageType(zero),
		commands: map[protoreflect.FullName]*Handler{},
		events:   map[protoreflect.FullName]*Handler{},
		queries:  map[protoreflect.FullName]*Handler{},
		moved:    map[protoreflect.FullName]*Handler{},
		upgrades: map[protoreflect.FullName]*Handler{},
		schema:   1,
	}}
	entityext.Of(k.def).Portable = portable{k.def}
	for _, o := range options {
		if o == nil {
			k.def.wrong("an option is nil")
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
func Window(d time.Duration) KindOption { return func(def *Definition) { def.window = d } }

// Schema sets the version number stored beside the kind's states and events.
func Schema(version uint32) KindOption { return func(def *Definition) { def.schema = version } }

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
	entityext.Of(h).KeyName = string(h.name())
	for _, o := range options {
		if o == nil {
			k.def.wrong("an option of command %s is nil", h.name())
			continue
		}
		o(h)
	}
	var reply R
	k.def.add("command", k.def.commands, h, fn == nil, reply)
	k.def.addFormerNames(h)
}

// On defines the handler of event E.
func On[S, E proto.Message](k *Kind[S], fn func(*Context, S, E) error) {
	var zero E
	k.def.add("event", k.def.events, &Handler{Type: messageType(zero), call: func(c *Context, s, m proto.Message) (proto.Message, error) {
		return nil, fn(c, s.(S), m.(E))
	}}, fn == nil, nil)
}

// Read defines the handler of query Q, whose answer is R. The handler must not change the state.
func Read[S, Q, R proto.Message](k *Kind[S], fn func(S, Q) (R, error)) {
	var reply R
	k.def.add("query", k.def.queries, replying(func(_ *Context, s S, q Q) (R, error) { return fn(s, q) }), fn == nil, reply)
}

// replying wraps a typed command or query function in a Handler.
func replying[S, M, R proto.Message](fn func(*Context, S, M) (R, error)) *Handler {
	var zero M
	return &Handler{Type: messageType(zero), call: func(c *Context, s, m proto.Message) (proto.Message, error) {
		reply, err := fn(c, s.(S), m.(M))
		if err != nil {
			return nil, err
		}
		if d := c.deferral(); d != nil {
			d.Command, d.Reply = m, reply
		}
		return reply, nil
	}}
}

// These aliases let Definition, Handler, Registry and Context embed an entityext.Part under an unexported name. The
// part holds fields that Writ's own packages need, but that must stay out of the public API.
type (
	kindPart     = entityext.Part[entityext.Kind]
	handlerPart  = entityext.Part[entityext.Handler[*Handler]]
	registryPart = entityext.Part[entityext.Registry[*Definition]]
	contextPart  = entityext.Part[entityext.Context[*Definition]]
)

// Handler is the untyped handler of one command, event or query. Applications do not use it directly.
type Handler struct {
	Type protoreflect.MessageType
	// Reply is the type of the reply. It is nil for an event's handler, and for a handler that chooses the
	// type at run time.
	Reply       protoreflect.MessageType
	AtLeastOnce bool
	private     bool
	sources     []string // the sources that may send a private command
	routes      []sourceRoute
	call        func(*Context, proto.Message, proto.Message) (proto.Message, error)
	handlerPart
}

func (h *Handler) name() protoreflect.FullName {
	if h.Type == nil {
		return ""
	}
	return h.Type.Descriptor().FullName()
}

// Call runs the handler. It modifies the state in place, so pass a copy. If the returned error was created by
// a method of the Context, such as [Context.Reject], it is the handler's deliberate answer. Any other error
// means that the handler failed.
func (h *Handler) Call(c *Context, state, message proto.Message) (proto.Message, error) {
	if _, inWorker := state.(entityext.RemoteState); !inWorker { // a worker's library reads the stored values itself
		fieldtype.Normalize(state)
		message = fieldtype.Normalized(message)
	}
	reply, err := h.call(c, state, message)
	if err == nil && c != nil && (c.rare != nil || c.deleted) {
		err = c.admitSagas(h, message)
	}
	return reply, err
}

// Definition is a kind without its Go types. It is immutable once registered and safe for concurrent use.
// Applications define kinds through [Kind], and do not use it directly.
type Definition struct {
	kindPart

	name     string
	state    protoreflect.MessageType
	commands map[protoreflect.FullName]*Handler
	events   map[protoreflect.FullName]*Handler
	queries  map[protoreflect.FullName]*Handler
	indexes  []index // sorted by name
	schema   uint32
	window   time.Duration
	problems []error

	purgesDeleted bool
	idleExpiry    time.Duration

	journals    []*KeptJournal
	projections []*Projection // sorted by revision
	allowsGaps  bool

	upgrades  map[protoreflect.FullName]*Handler // by the former state's message name
	moved     map[protoreflect.FullName]*Handler // the commands, by their former names
	schedules []Schedule
	sagas     []*sagaDefinition

	sinks    []sinkDeclaration
	calls    map[sinkCall]answerFunc // nil for a request without an answer
	unknowns map[sinkCall]answerFunc // for each request to an entity; nil parks an unknown outcome
	answers  *Handler                // nil unless a request has an answer

	internal bool
	// carrier is the handler of a special event that wraps a command, so that the command is delivered on a
	// lane. [Registry.Carry] sets it on every kind that is not internal.
	carrier    atomic.Pointer[Handler]
	registered atomic.Bool
}

// Name is the kind's name.
func (d *Definition) Name() string { return d.name }

// NewState returns the initial state of an entity.
func (d *Definition) NewState() proto.Message { return d.state.New().Interface() }

// Schema is the version stored beside states and events.
func (d *Definition) Schema() uint32 { return d.schema }

// Window returns the kind's own idempotency window, or 0 if it uses the
// cluster's.
func (d *Definition) Window() time.Duration { return d.window }

// Command returns the handler of a command, or nil if there is none. The name is the full name of the
// command's message, or a name that was declared with [FormerName].
func (d *Definition) Command(name string) *Handler {
	if h := d.commands[protoreflect.FullName(name)]; h != nil {
		return h
	}
	return d.moved[protoreflect.FullName(name)]
}

// Event returns the handler of the event with the given full message name, or nil.
func (d *Definition) Event(name string) *Handler {
	if d.answers != nil && name == answerEvent {
		return d.answers
	}
	if h := d.events[protoreflect.FullName(name)]; h != nil {
		return h
	}
	if h := d.carrier.Load(); h != nil && string(h.name()) == name {
		return h
	}
	return nil
}

// Commands returns the full message names of all commands, sorted.
func (d *Definition) Commands() []string { return namesOf(d.commands) }

// Events returns the full message names of all events, sorted.
func (d *Definition) Events() []string { return namesOf(d.events) }

// FormerStates returns the full names of the state messages that [Upgrade] converts, sorted.
func (d *Definition) FormerStates() []string { return namesOf(d.upgrades) }

// Queries returns the full message names of all queries, sorted.
func (d *Definition) Queries() []string { return namesOf(d.queries) }

func namesOf(handlers map[protoreflect.FullName]*Handler) []string {
	names := make([]string, 0, len(handlers))
	for name := range handlers {
		names = append(names, string(name))
	}
	slices.Sort(names)
	return names
}

// Query returns the handler of the query with the given full message name, or nil.
func (d *Definition) Query(name string) *Handler { return d.queries[protoreflect.FullName(name)] }

// wrong records a problem with the definition, which [NewRegistry] reports later.
func (d *Definition) wrong(format string, args ...any) {
	d.problems = append(d.problems, fmt.Errorf(format, args...))
}

// add validates the handler h and stores it in the given map. Its other parameters are:
//   - what: the word for the message in errors, such as "command" or "event"
//   - missing: true if the user passed a nil function
//   - reply: the zero value of the reply's type, or nil if the handler has no reply or chooses the type itself
func (d *Definition) add(what string, to map[protoreflect.FullName]*Handler, h *Handler, missing bool, reply proto.Message) {
	name := h.name()
	// Refuse a handler that is added after NewRegistry, because it would not be validated, and because the
	// maps are read without a lock.
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: %s %s is defined after kind %q was registered: define all of a kind before NewRegistry", what, name, d.name))
	}
	if h.Type == nil {
		d.wrong("a %s's type must be a generated message, not an interface", what)
		return
	}
	if missing {
		d.wrong("the handler of %s %s is nil", what, name)
	}
	h.Reply = messageType(reply)
	if reply != nil && !linked(h.Reply) {
		d.wrong("the reply to %s %s must be a generated message that is linked into the program", what, name)
	}
	if _, twice := to[name]; twice {
		d.wrong("%s %s is defined twice", what, name)
	}
	to[name] = h
}

// linked reports whether t is the type that the global protobuf registry has under its name. If it is not, a
// stored message of that type cannot be decoded again.
func linked(t protoreflect.MessageType) bool {
	if t == nil {
		return false
	}
	found, err := protoregistry.GlobalTypes.FindMessageByName(t.Descriptor().FullName())
	return err == nil && found == t
}

// knows reports whether a node can decode messages of type t. It can if t is linked into the binary, or if
// the kind belongs to a deployed app, whose manifest describes its types.
func (d *Definition) knows(t protoreflect.MessageType) bool {
	return linked(t) || t != nil && entityext.Of(d).App != ""
}

func (d *Definition) check() []error {
	var errs []error
	if !validKindName(d.name) {
		errs = append(errs, errors.New("the name must be 1 to 64 letters, digits, '-', '_' or '.'"))
	}
	switch {
	case d.state == nil:
		errs = append(errs, errors.New("the state must be a generated protobuf message"))
	case !d.knows(d.state):
		errs = append(errs, fmt.Errorf("state %s is not linked into the program", d.state.Descriptor().FullName()))
	}
	if len(d.commands)+len(d.events)+len(d.projections) == 0 {
		errs = append(errs, errors.New("it handles neither commands nor events"))
	}
	if d.window < 0 {
		errs = append(errs, errors.New("its window is negative"))
	}
	if d.schema == 0 {
		errs = append(errs, errors.New("schema versions start at 1"))
	}
	for _, handlers := range []map[protoreflect.FullName]*Handler{d.commands, d.events, d.queries} {
		for name, h := range handlers {
			if !d.knows(h.Type) {
				errs = append(errs, fmt.Errorf("message %s is not linked into the program", name))
			}
		}
	}
	return slices.Concat(errs, d.checkUpgrades(), d.checkTableUpgrades(), d.checkFormerNames(), d.checkSchedules(), d.checkSagas(), d.problems)
}

func validKindName(name string) bool {
	if len(name) == 0 || len(name) > 64 {
		return false
	}
	for _, r := range name {
		ok := r == '-' || r == '_' || r == '.' ||
			('0' <= r && r <= '9') || ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z')
		if !ok {
			return false
		}
	}
	return true
}

// messageType returns the protobuf type of a message, given the zero value of its Go type. It returns nil if
// the Go type is an interface. It also returns nil for a dynamic message, whose zero value panics when asked
// for its type.
func messageType(zero proto.Message) (t protoreflect.MessageType) {
	if zero == nil {
		return nil
	}
	defer func() {
		if recover() != nil {
			t = nil
		}
	}()
	return zero.ProtoReflect().Type()
}

// Definer is implemented by every [Kind], so that kinds with different state types can be passed in one list.
type Definer interface{ Definition() *Definition }

// Registry is the validated set of a node's kinds. It is safe for concurrent use. A running node updates its
// own registry when an app is deployed; no other registry ever changes.
type Registry struct {
	registryPart
	report func(carrier proto.Message, rejection *Rejection) proto.Message
}

// NewRegistry validates the kinds. Its error lists every problem found.
func NewRegistry(kinds ...Definer) (*Registry, error) {
	r := &Registry{}
	messages := make(map[string]entityext.Messages, len(kinds))
	entityext.Of(r).Store(&entityext.Snapshot[*Definition]{Kinds: make(map[string]*Definition, len(kinds)), KindMessages: messages})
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
		messages[d.name] = entityext.Of(d).Messages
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

func (r *Registry) kinds() map[string]*Definition { return entityext.Of(r).Load().Kinds }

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
	if catchUp := entityext.Of(r).CatchUp; catchUp != nil {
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
	return slices.DeleteFunc(slices.Sorted(maps.Keys(kinds)), func(name string) bool { return kinds[name].internal })
}
