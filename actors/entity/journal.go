package entity

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

const (
	maxJournals  = 16
	maxRetention = 100 * 365 * 24 * time.Hour
)

// Journal declares that each entity of a kind keeps a history of events. S is the type of the kind's state,
// and E is the type of the events. Clients read the journal with client.ReadJournal, and [Project] computes
// read models from it. For events of several types, give E a oneof.
type Journal[S, E proto.Message] struct {
	declared[S]
	name string
}

// NewJournal declares a journal. Its name has the same format as a kind's.
func NewJournal[E, S proto.Message](kind Name[S], name string) Journal[S, E] {
	return Journal[S, E]{declared[S]{kind}, name}
}

// Name is the journal's name within its kind.
func (j Journal[S, E]) Name() string { return j.name }

// Keep adds the journal to its kind. Without options, entries are kept until the entity is
// deleted.
func (j Journal[S, E]) Keep(k *Kind[S], options ...JournalOption) {
	d := k.def
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: journal %q is defined after kind %q was registered: define all of a kind before NewRegistry", j.name, d.name))
	}
	var zero E
	j.belongs(k, zero)
	d.keep(&KeptJournal{Name: j.name, Type: messageType(zero)}, options)
}

// keep validates a journal and adds it to the kind.
func (d *Definition) keep(kept *KeptJournal, options []JournalOption) {
	switch {
	case !validKindName(kept.Name):
		d.wrong("the name of journal %q must be 1 to 64 letters, digits, '-', '_' or '.'", kept.Name)
	case d.Journal(kept.Name) != nil:
		d.wrong("journal %q is kept twice", kept.Name)
	case !d.knows(kept.Type):
		d.wrong("the event of journal %q must be a generated message that is linked into the program", kept.Name)
	case len(d.journals) == maxJournals:
		d.wrong("journal %q exceeds the limit: a kind has at most %d", kept.Name, maxJournals)
	case slices.ContainsFunc(options, func(o JournalOption) bool { return o == nil }):
		d.wrong("an option of journal %q is nil", kept.Name)
	default:
		for _, o := range options {
			if err := o(kept); err != nil {
				d.wrong("journal %q: %w", kept.Name, err)
			}
		}
		d.journals = append(d.journals, kept)
	}
}

// JournalOption sets a journal's retention. If a journal has several options, an entry is removed as soon as
// any of them allows its removal.
type JournalOption func(*KeptJournal) error

// RetainFor removes journal entries that are older than age. They are removed in the background, in batches,
// so an entry can outlive its retention by about age/24: one hour for an age of one day.
func RetainFor(age time.Duration) JournalOption {
	return func(j *KeptJournal) error {
		j.MaxAge = age
		if age < time.Second || age > maxRetention {
			return fmt.Errorf("RetainFor is %v: it must be between 1s and 100 years", age)
		}
		return nil
	}
}

// RetainLast removes all but the latest n entries of each entity.
func RetainLast(n int) JournalOption {
	return func(j *KeptJournal) error {
		if n < 1 {
			return fmt.Errorf("RetainLast is %d: it must be at least 1", n)
		}
		j.MaxEntries = uint64(n)
		return nil
	}
}

// Append adds a copy of the event to the entity's journal. The entry commits with the state or is dropped
// with it.
func (j Journal[S, E]) Append(c *Context, event E) {
	if any(event) == nil || !event.ProtoReflect().IsValid() {
		c.fail(fmt.Errorf("journal %s: the event is nil", j.name))
	}
	data, err := fieldtype.Marshal(event)
	if err != nil {
		c.fail(fmt.Errorf("journal %s: %w", j.name, err))
	}
	c.writeRare().journaled = append(c.Journaled(), JournalChange{Kind: j.Kind(), Journal: j.name, Type: string(proto.MessageName(event)), Data: data})
}

// Clear removes all existing entries in the background. Later entries continue the numbering.
// [Context.Delete] can remove only a limited number of entries, so call Clear before you delete an entity
// that may have a long journal.
func (j Journal[S, E]) Clear(c *Context) {
	c.writeRare().journaled = append(c.Journaled(), JournalChange{Kind: j.Kind(), Journal: j.name})
}

// JournalEntry is an event in the journal of one entity.
type JournalEntry[E proto.Message] struct {
	// ID is the entity's id.
	ID string
	// Sequence counts the journal's entries from 1, without gaps.
	Sequence uint64
	// Time is the [Context.Time] of the handler that appended the entry.
	Time  time.Time
	Event E
}

// KeptJournal describes a journal without its Go types.
//
// Deprecated: Only Writ's runtime uses this.
type KeptJournal struct {
	Name string
	Type protoreflect.MessageType
	// MaxAge and MaxEntries set the retention. Zero means no limit.
	MaxAge     time.Duration
	MaxEntries uint64
}

// Journals returns the kind's journals, in the order of their definition.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Journals() []*KeptJournal { return d.journals }

// Journal returns the journal with the given name, or nil.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Journal(name string) *KeptJournal {
	if i := slices.IndexFunc(d.journals, func(j *KeptJournal) bool { return j.Name == name }); i >= 0 {
		return d.journals[i]
	}
	return nil
}

// JournalChange is one change that a handler has made to a journal. It is an appended event, or, if Type is
// empty, a call of [Journal.Clear].
//
// Deprecated: Only Writ's runtime uses this.
type JournalChange struct {
	Kind, Journal string
	Type          string
	Data          []byte
}

// Journaled returns the handler's changes to journals, in order.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Journaled() []JournalChange { return c.readRare().journaled }

// FirstEntry returns the first entry of the entity's tables in the given key range, as [Entries.First] does.
// It also sees the changes that the handler has made so far.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) FirstEntry(from, to string) (*Entry, error) {
	return FirstOver(&c.entries, c.tables, from, to)
}

// SetEntry puts or removes the table entry e directly, without the checks that [Table] makes on its name and
// key.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) SetEntry(e *Entry) { c.entries.set(e) }

// Abort sets the error that [Context.Failure] returns.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Abort(err error) { c.failure = err }

// NewHandler makes a handler that belongs to no kind.
//
// Deprecated: Only Writ's runtime uses this.
func NewHandler[M proto.Message](fn func(c *Context, state proto.Message, message M) error) *Handler {
	var zero M
	return &Handler{Type: messageType(zero), call: func(c *Context, state, message proto.Message) (proto.Message, error) {
		return nil, fn(c, state, message.(M))
	}}
}
