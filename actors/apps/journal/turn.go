package journal

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// These constants bound the background work of one commit.
const (
	// batchEntries is the maximum number of journal entries that one commit sends to read models. It also
	// limits the queued entries that a read model folds in one commit.
	batchEntries = 512
	// batchRemovals is the maximum number of table entries that one commit removes.
	batchRemovals = 2048
	// feedEntries is the maximum number of journal entries in one event to a read model (a feed).
	feedEntries = 256
)

// BookkeepingEntries is the number of table entries that a commit of a read model may change in addition to
// [Limits.Entries]. The allowance is for the entries in which this package keeps its own data: one for the
// entity's journalv1.Header, two for its state in two revisions, and two for queued batches of journal
// entries. A fold function can therefore change as many entries during a rebuild as it can in normal
// operation.
const BookkeepingEntries = 5

// Turn does the journal and read model work that belongs to one handler call. It is used for entities that
// keep journals or belong to a read model. Its changes are committed together with the handler's.
type Turn struct {
	Keeper  *Keeper
	Plan    *Plan
	Context *model.Run
	// Version is the entity's version after this commit. Sequence is the number of the last event that the
	// entity emitted before this commit.
	Version, Sequence uint64
	Limits            Limits
	// LogTime is the shard's own clock, which is used to measure the age of journal entries. Unlike the wall
	// clock, it never runs ahead of real time.
	LogTime int64
	// Delivered reports whether the entity's events to the given kinds have all been applied. It considers
	// only the events up to the given sequence number.
	Delivered func(through uint64, kinds ...string) (bool, error)
	// Congested is true if the entity's outbox is filling up. New journal entries are then not sent at once,
	// but later by background maintenance. Otherwise a read model that accepts no events would fill the
	// outbox, and the entity's commands would be refused.
	Congested bool

	header  *journalv1.Header
	changed bool // the header has changed and must be saved
	bytes   int  // the size of the journal entries that this commit has sent, or read from queued feeds
	folded  int  // the number of entries folded
}

// Limits holds the runtime's limits for one commit.
type Limits struct {
	// Events limits the number of emitted events. Entries limits the number of changed table entries.
	Events, Entries int
	// Bytes limits the size of the journal entries that one commit sends. Name limits the length of an entity
	// id.
	Bytes, Name int
	// State limits the size of a state or a table entry. Record limits the size of a whole commit.
	State, Record int
}

func (t *Turn) tables() Reader { return t.Context.FirstEntry }

func (t *Turn) load() (err error) {
	t.header, err = t.tables().Header()
	return err
}

func (t *Turn) save() error {
	if !t.changed {
		return nil
	}
	t.changed = false
	return put(t.Context, headerKey, t.header)
}

// removals returns how many more table entries this commit may remove, at most the given limit. The commit
// can change only Limits.Entries entries, and one of those is reserved for saving the entity's journal
// header.
func (t *Turn) removals(limit int) int {
	return min(limit, t.Limits.Entries-len(t.Context.Entries())-1)
}

func (t *Turn) serving(kind string) uint32 {
	return max(t.Keeper.Serving(Model{t.Context.Self().Tenant, kind}), t.header.GetServing()[kind])
}

// Finish stores the journal entries that the handler has appended, and sends them to the read models. It must
// be called after every successful handler.
//
// The argument holds the entity's encoded index values. Finish returns these, followed by the values of this
// package's internal indexes, which are used to find entities that have background work. It also reports
// whether this entity has such work left after the commit.
func (t *Turn) Finish(indexed []byte) (_ []byte, work bool, err error) {
	if err := t.load(); err != nil {
		return nil, false, err
	}
	if !t.Plan.IsModel() {
		if err := t.record(); err != nil {
			return nil, false, err
		}
	}
	return t.Plan.Indexed(indexed, t.header), t.Plan.hasWork(t.header, t.LogTime), t.save()
}

// Maintain does one commit's worth of the entity's background work: sending, trimming or folding journal
// entries. Even if it returns a [*StuckError], the changes that it has made in t.Context are valid, and the
// caller should commit them.
func (t *Turn) Maintain(state proto.Message, work *journalv1.Maintenance) error {
	if err := t.load(); err != nil {
		return err
	}
	if t.Plan.IsModel() {
		return t.maintainModel(state, work.GetRevision())
	}
	return t.maintainSource(work)
}

// StuckError reports a journal entry that this binary cannot route to a read model, or cannot fold. Later
// entries wait until that entry succeeds.
type StuckError struct {
	Source   model.Address
	Journal  string
	Sequence uint64
	Cause    error
}

func (e *StuckError) Error() string { return fmt.Sprintf("%s: %v", e.place(), e.Cause) }

func (e *StuckError) place() string {
	return fmt.Sprintf("entry %d in journal %q of %s/%s", e.Sequence, e.Journal, e.Source.Kind, e.Source.ID)
}
