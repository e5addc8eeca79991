package entity

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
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
	var zero E
	j.belongs(k, zero)
	k.def.AddJournal(&model.KeptJournal{Name: j.name, Type: model.TypeOf(zero)}, options)
}

// JournalOption sets a journal's retention. If a journal has several options, an entry is removed as soon as
// any of them allows its removal.
type JournalOption = model.JournalOption

// RetainFor removes journal entries that are older than age. They are removed in the background, in batches,
// so an entry can outlive its retention by about age/24: one hour for an age of one day.
func RetainFor(age time.Duration) JournalOption { return model.RetainFor(age) }

// RetainLast removes all but the latest n entries of each entity.
func RetainLast(n int) JournalOption { return model.RetainLast(n) }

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
	c.run().AddJournal(model.JournalChange{Kind: j.Kind(), Journal: j.name, Type: string(proto.MessageName(event)), Data: data})
}

// Clear removes all existing entries in the background. Later entries continue the numbering.
// [Context.Delete] can remove only a limited number of entries, so call Clear before you delete an entity
// that may have a long journal.
func (j Journal[S, E]) Clear(c *Context) {
	c.run().AddJournal(model.JournalChange{Kind: j.Kind(), Journal: j.name})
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
