package model

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	appv1 "writ/proto/writ/app/v1"
)

// Definition is a kind without its Go types. Its Add methods build it, and record each mistake for [NewRegistry] to
// report. It is immutable once registered, and then safe for concurrent use.
type Definition struct {
	Options Options
	// App and Hash name the app and the manifest that define the kind. They are empty for a compiled kind.
	App, Hash string
	// Messages holds the message types of that manifest. It is nil for a compiled kind.
	Messages Messages
	// EmitsTo names the other apps' kinds and the sinks to which that manifest may send messages.
	EmitsTo []string
	// FullRequests is set if that manifest's requests to sinks include their zeros.
	FullRequests bool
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

	name                      string
	state                     protoreflect.MessageType
	commands, events, queries handlers
	upgrades                  handlers // by the former state's message name
	moved                     handlers // the commands, by their former names
	indexes                   []Index  // sorted by name
	journals                  []*KeptJournal
	projections               []*Projection // sorted by revision
	schedules                 []Schedule
	problems                  []error
	checks                    []func() []error

	sinks    []*appv1.Sink
	calls    map[SinkRequest]AnswerFunc // nil for a request without an answer
	unknowns map[SinkRequest]AnswerFunc // for each request to an entity; nil parks an unknown outcome
	answers  *Handler                   // nil unless a request has an answer

	// carrier is the handler of a special event that wraps a command, so that the command is delivered on a
	// lane. [Registry.Carry] sets it on every kind that is not internal.
	carrier    atomic.Pointer[Handler]
	registered atomic.Bool
}

// Options holds what the options of a kind have set. [Definition] has a method that reads each field.
type Options struct {
	Schema                              uint32
	Window, IdleExpiry                  time.Duration
	PurgesDeleted, AllowsGaps, Internal bool
}

// handlers holds handlers by the full names of their messages.
type handlers map[protoreflect.FullName]*Handler

// NewDefinition begins the definition of a kind.
func NewDefinition(name string, state protoreflect.MessageType) *Definition {
	return &Definition{
		name: name, state: state, Options: Options{Schema: 1},
		commands: handlers{}, events: handlers{}, queries: handlers{}, upgrades: handlers{}, moved: handlers{},
		calls: map[SinkRequest]AnswerFunc{}, unknowns: map[SinkRequest]AnswerFunc{},
		Tables:        map[string]protoreflect.MessageType{},
		TableUpgrades: map[string]map[string]TableUpgrade{},
		KeyedIndexes:  map[string]protoreflect.FieldDescriptor{},
		SinkReplies:   map[SinkRequest]protoreflect.FullName{},
		SinkDiscards:  map[SinkRequest]commandjson.Discard{},
	}
}

// Definition implements [Definer].
func (d *Definition) Definition() *Definition { return d }

// Internal returns the option of a kind that is a part of Writ. Lists of kinds leave it out, and it takes no
// commands from clients.
func Internal() func(*Definition) { return func(def *Definition) { def.Options.Internal = true } }

// JobsKind is the kind of the internal entity that stores the batch jobs.
const JobsKind = "writ.jobs"

// Name is the kind's name.
func (d *Definition) Name() string { return d.name }

// NewState returns the initial state of an entity.
func (d *Definition) NewState() proto.Message { return d.state.New().Interface() }

// Schema is the version stored beside states and events.
func (d *Definition) Schema() uint32 { return d.Options.Schema }

// Window returns the kind's own idempotency window, or 0 if it uses the
// cluster's.
func (d *Definition) Window() time.Duration { return d.Options.Window }

// PurgesDeleted reports whether the kind has the option entity.PurgeDeleted.
func (d *Definition) PurgesDeleted() bool { return d.Options.PurgesDeleted }

// IdleExpiry returns the time given to entity.ExpireIdle, or 0 if entities do not expire.
func (d *Definition) IdleExpiry() time.Duration { return d.Options.IdleExpiry }

// AllowsGaps reports whether the kind has the option entity.AllowGaps.
func (d *Definition) AllowsGaps() bool { return d.Options.AllowsGaps }

// Internal reports whether the kind is a part of Writ.
func (d *Definition) Internal() bool { return d.Options.Internal }

// Command returns the handler of a command, or nil if there is none. The name is the full name of the
// command's message, or a name that was declared with entity.FormerName.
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
	if h := d.carrier.Load(); h != nil && string(h.Name()) == name {
		return h
	}
	return nil
}

// Query returns the handler of the query with the given full message name, or nil.
func (d *Definition) Query(name string) *Handler { return d.queries[protoreflect.FullName(name)] }

// Commands returns the full message names of all commands, sorted.
func (d *Definition) Commands() []string { return namesOf(d.commands) }

// Events returns the full message names of all events, sorted.
func (d *Definition) Events() []string { return namesOf(d.events) }

// Queries returns the full message names of all queries, sorted.
func (d *Definition) Queries() []string { return namesOf(d.queries) }

func namesOf(of handlers) []string {
	names := make([]string, 0, len(of))
	for name := range of {
		names = append(names, string(name))
	}
	slices.Sort(names)
	return names
}

// ExpireIdle sets the time after which an idle entity is deleted.
func (d *Definition) ExpireIdle(after time.Duration) {
	d.Options.IdleExpiry = after
	if after < time.Second {
		d.Wrong("ExpireIdle is %v: it must be at least 1s", after)
	}
}

// AddCommand adds the handler of a command. "missing" says that the application's function is nil, and reply is the
// zero value of the reply's type, or nil if the handler chooses the type itself.
func (d *Definition) AddCommand(h *Handler, missing bool, reply proto.Message) {
	d.add("command", d.commands, h, missing, reply)
	h.KeyName = string(h.Name())
	if len(h.FormerNames) > 0 {
		h.KeyName = h.FormerNames[0]
	}
	for _, former := range h.FormerNames {
		switch name := protoreflect.FullName(former); {
		case !name.IsValid():
			d.Wrong("the former name %q of command %s is not a full message name, such as shop.v1.Pay", former, h.Name())
		case d.moved[name] != nil:
			d.Wrong("the former name %s is declared twice", name)
		default:
			d.moved[name] = h
		}
	}
}

// AddEvent is like [Definition.AddCommand], for an event.
func (d *Definition) AddEvent(h *Handler, missing bool) { d.add("event", d.events, h, missing, nil) }

// AddQuery is like [Definition.AddCommand], for a query.
func (d *Definition) AddQuery(h *Handler, missing bool, reply proto.Message) {
	d.add("query", d.queries, h, missing, reply)
}

// add validates a handler and stores it in the given map. "what" is the word for its message in errors.
func (d *Definition) add(what string, to handlers, h *Handler, missing bool, reply proto.Message) {
	name := h.Name()
	d.MustBeOpen("%s %s", what, name)
	if h.Type == nil {
		d.Wrong("a %s's type must be a generated message, not an interface", what)
		return
	}
	if missing {
		d.Wrong("the handler of %s %s is nil", what, name)
	}
	h.Reply = TypeOf(reply)
	if reply != nil && !Linked(h.Reply) {
		d.Wrong("the reply to %s %s must be a generated message that is linked into the program", what, name)
	}
	if _, twice := to[name]; twice {
		d.Wrong("%s %s is defined twice: declare a second message for the other handler", what, name)
	}
	to[name] = h
}

// AddDeadline adds the function that runs when a deferred reply of a command reaches its deadline.
func (d *Definition) AddDeadline(name protoreflect.FullName, missing bool, fn Func) {
	d.MustBeOpen("the deadline of %s", name)
	switch command := d.commands[name]; {
	case command == nil:
		d.Wrong("the deadline of %s is defined without the command: call Handle before OnDeadline", name)
	case missing:
		d.Wrong("the handler of the deadline of %s is nil", name)
	case command.Deadline != nil:
		d.Wrong("the deadline of %s is defined twice", name)
	default:
		command.Deadline = &Handler{Type: command.Type, Func: fn}
	}
}

// AddCheck adds a check that can run only when the definition is complete.
func (d *Definition) AddCheck(check func() []error) { d.checks = append(d.checks, check) }

// MustBeOpen panics if the kind is registered. An addition would then not be validated, and the definition is read
// without a lock. The arguments describe the addition.
func (d *Definition) MustBeOpen(format string, args ...any) {
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: %s is defined after kind %q was registered: define all of a kind before NewRegistry",
			fmt.Sprintf(format, args...), d.name))
	}
}

// Wrong records a problem with the definition, which [NewRegistry] reports later.
func (d *Definition) Wrong(format string, args ...any) {
	d.problems = append(d.problems, fmt.Errorf(format, args...))
}

// knows reports whether a node can decode messages of type t. It can if t is linked into the binary, or if
// the kind belongs to a deployed app, whose manifest describes its types.
func (d *Definition) knows(t protoreflect.MessageType) bool {
	return Linked(t) || t != nil && d.App != ""
}

func (d *Definition) check() []error {
	var errs []error
	if !ValidName(d.name) {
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
	if d.Options.Window < 0 {
		errs = append(errs, errors.New("its window is negative"))
	}
	if d.Options.Schema == 0 {
		errs = append(errs, errors.New("schema versions start at 1"))
	}
	for _, group := range []handlers{d.commands, d.events, d.queries} {
		for name, h := range group {
			if !d.knows(h.Type) {
				errs = append(errs, fmt.Errorf("message %s is not linked into the program", name))
			}
		}
	}
	for _, check := range d.checks {
		errs = append(errs, check()...)
	}
	return slices.Concat(errs, d.checkUpgrades(), d.checkTableUpgrades(), d.checkFormerNames(), d.checkSchedules(), d.checkSagas(), d.problems)
}

// checkFormerNames returns an error for each entity.FormerName that is also the name of a current command, because
// the two commands would share their idempotency keys.
func (d *Definition) checkFormerNames() (errs []error) {
	for _, name := range namesOf(d.moved) {
		if d.commands[protoreflect.FullName(name)] != nil {
			errs = append(errs, fmt.Errorf("%s is both a command and a former name: remove its own handler", name))
		}
	}
	return errs
}

// checkFieldTypes validates the options of writ.schema.v1 in the kind's messages.
func (d *Definition) checkFieldTypes() []error {
	types := slices.AppendSeq([]protoreflect.MessageType{d.state}, maps.Values(d.Tables))
	for _, group := range []handlers{d.commands, d.events, d.queries} {
		for _, h := range group {
			types = append(types, h.Type, h.Reply)
		}
	}
	for _, j := range d.journals {
		types = append(types, j.Type)
	}
	var messages []protoreflect.MessageDescriptor
	for _, t := range types {
		if t != nil {
			messages = append(messages, t.Descriptor())
		}
	}
	if err := fieldtype.Validate(messages...); err != nil {
		return []error{err}
	}
	return nil
}

// ValidName reports whether a text can name a kind, or a table, journal, index, schedule or step.
func ValidName(name string) bool {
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
