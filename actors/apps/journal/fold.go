package journal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/wire"
	journalv1 "writ/proto/writ/journal/v1"
)

// These constants are upper estimates of the encoding overhead, in bytes, of one table entry and of one
// record.
const (
	entryFraming  = 32
	recordFraming = 1 << 10
)

var errNoFold = errors.New("this binary's revision does not fold that journal: when you remove a fold, raise the revision")

// fold applies the feed's journal entries, in order, to one revision of a read model's entity, and removes the
// applied entries from the feed. Folding stops before an entry that fails or that does not fit into the
// commit. The result is a [*StuckError] if the first entry fails, or if this binary cannot decode the feed.
//
// With parkOnFailure, a fold function's error or panic is returned, whichever entry caused it, so that
// the feed's lane is parked. The caller must then discard all changes in t.
func (t *Turn) fold(shown proto.Message, revision *journalv1.Slot, feed *journalv1.Feed, parkOnFailure bool) error {
	a := attempt{Turn: t, feed: feed, shown: shown, state: shown, parks: parkOnFailure}
	if err := a.decode(); err != nil {
		return err
	}
	if revision.GetRevision() != t.header.GetShown() {
		var err error
		a.state, err = t.hiddenState(revision)
		if _, other := errors.AsType[*model.OtherStateError](err); other {
			return a.stuckAt(0, err)
		}
		if err != nil {
			return err
		}
	}
	var before proto.Message
	// Save the state, so that a failed attempt can be undone. That is unnecessary if there is a single entry
	// and its failure would park the lane, because the whole commit is then discarded.
	if !parkOnFailure || len(a.events) > 1 {
		before = proto.Clone(a.state)
	}
	for n := len(a.events); n > 0; {
		fewer, err := a.run(revision, n)
		if fewer == n {
			return a.keep(revision, n)
		}
		if err != nil && !isStuck(err) {
			return err
		}
		proto.Reset(a.state)
		proto.Merge(a.state, before)
		if fewer == 0 {
			return err
		}
		n = fewer
	}
	return nil
}

// attempt is one try at folding a feed's journal entries. Its changes become part of the entity's commit (see
// [Turn]) only if all entries succeed and the changes fit into that commit. A fold depends only on its
// arguments, so a failed attempt can be repeated with fewer entries.
type attempt struct {
	*Turn
	feed   *journalv1.Feed
	rule   *model.JournalFold
	events []proto.Message
	parks  bool
	// The field "state" is the message that the fold functions modify, and "shown" is the one that reads of
	// the entity return. They are the same message if the entries are folded into the serving revision.
	state, shown proto.Message

	// These fields hold the results of the latest call of attempt.run.
	slot    *journalv1.Slot
	changes *model.Run
	garbage []string
	logged  []slog.Record
}

// decode looks up the fold function for the feed's journal, and decodes the events in the feed.
func (a *attempt) decode() error {
	p := a.Plan.Def.Projection(a.feed.GetRevision())
	a.rule = p.Fold(a.feed.GetSourceKind(), a.feed.GetJournal())
	if err := a.reserve(); err != nil {
		return err
	}
	for i, e := range a.feed.GetEntries() {
		if a.rule == nil {
			return a.stuckAt(i, errNoFold)
		}
		event, err := a.decodeEntry(a.rule, e)
		if model.ReasonOf(err) == model.NotExecuted {
			return err
		} else if err != nil {
			return a.stuckAt(i, err)
		}
		a.events = append(a.events, event)
	}
	return nil
}

// reserve reserves the memory for the feed's events, which are all decoded at once.
func (a *attempt) reserve() error {
	memory := a.Context.Env().Memory
	if memory == nil || a.rule == nil {
		return nil
	}
	encoded, decoded := 0, int64(0)
	for _, e := range a.feed.GetEntries() {
		encoded += len(e.GetData())
		decoded += wire.Memory(a.rule.Type, e.GetData())
	}
	return memory.CheckDecoded(encoded, decoded)
}

func (a *attempt) stuckAt(i int, cause error) *StuckError {
	f := a.feed
	return &StuckError{model.To(f.GetSourceKind(), f.GetSourceId()), f.GetJournal(), f.GetEntries()[i].GetSequence(), cause}
}

// failedAt returns the error to report when the fold fails for the feed's entry at index i.
func (a *attempt) failedAt(i int, cause error) error {
	if a.parks {
		return fmt.Errorf("revision %d, %s: %w", a.feed.GetRevision(), a.stuckAt(i, nil).place(), cause)
	}
	return a.stuckAt(i, fmt.Errorf("revision %d failed: %w", a.feed.GetRevision(), cause))
}

// run folds the first n entries, and returns n if they can be committed. Otherwise it returns a smaller
// number of entries to try next. If the cause is an entry that failed, it also returns that entry's error.
func (a *attempt) run(slot *journalv1.Slot, n int) (int, error) {
	a.slot, a.garbage, a.logged = proto.CloneOf(slot), nil, nil
	a.changes = model.NewRun(a.Context.Self(), model.Ref{}, a.Context.Time())
	a.changes.SetTables(a.tables())
	source := model.Ref{Tenant: a.Context.Self().Tenant, Kind: a.feed.GetSourceKind(), ID: a.feed.GetSourceId()}
	bytes := 0
	for i, e := range a.feed.GetEntries()[:n] {
		c := model.NewRun(a.Context.Self(), source, timeOf(e))
		c.Env().Memory = a.Context.Env().Memory
		err := a.apply(c, a.events[i])
		if failure := c.Failure(); model.ReasonOf(failure) == model.NotExecuted { // the node has failed, not the fold
			return i, failure
		}
		if err != nil {
			return i, a.failedAt(i, err)
		}
		bytes += sizeOf(c.Entries())
		full := len(a.Context.Entries())+len(a.changes.Entries()) > a.Limits.Entries || bytes > a.Limits.Record/2
		if full && a.folded+i > 0 {
			return i, nil
		}
	}
	switch err := a.checkSize(n); {
	case err == nil:
		return n, nil
	case n > 1 || a.folded > 0:
		return n / 2, nil
	default:
		return 0, a.failedAt(0, err)
	}
}

// apply calls the projection's fold function for one journal entry. That function sees only the tables that
// belong to its revision of the projection.
func (a *attempt) apply(c *model.Run, event proto.Message) (err error) {
	prefix := tablesPrefix(a.slot)
	c.SetTables(Reader(a.changes.FirstEntry).under(prefix))
	defer func() {
		if failure := c.Failure(); failure != nil {
			// A table method has panicked with this error. Stop the panic, and return the error instead.
			_, err = recover(), failure
		} else if !a.parks {
			// Turn a panic of the fold into an error. Log no stack trace, because the fold is retried every
			// few seconds.
			if p := recover(); p != nil {
				err = fmt.Errorf("the fold panicked: %v", p)
			}
		}
	}()
	fieldtype.Normalize(a.state)
	if err := a.rule.Apply(c, a.state, event); err != nil {
		return err
	}
	if len(c.Emitted())+len(c.Timers())+len(c.Journaled()) > 0 {
		return errors.New("a fold must not emit events, set timers or append to journals, because a rebuild would repeat that")
	}
	if n := len(c.Entries()); n > a.Limits.Entries {
		return model.TooMany("changed entries of tables", "entities.Entries", n, a.Limits.Entries)
	}
	for _, e := range c.Entries() {
		if len(e.Data) > a.Limits.State {
			return model.OverLimit("entry of a table", "entities.State", len(e.Data), a.Limits.State)
		}
		a.changes.SetEntry(&model.Entry{Key: prefix + e.Key, Type: e.Type, Data: e.Data})
	}
	a.logged = append(a.logged, c.Logged()...)
	a.slot.Exists = !c.Deleted()
	if c.Deleted() {
		proto.Reset(a.state)
		a.garbage = append(a.garbage, prefix)
		a.slot.Scope++
	}
	return nil
}

// checkSize returns an error if folding the first n journal entries has made the state or the commit too
// large.
func (a *attempt) checkSize(n int) error {
	// Skip the size estimate if the feed has a single journal entry, and a failure would park its lane. The
	// runtime checks the exact size later, and refuses the event if the commit is too large.
	if a.parks && len(a.events) == 1 {
		return nil
	}
	size := proto.Size(a.state)
	if size > a.Limits.State {
		return model.OverLimit("state", "entities.State", size, a.Limits.State)
	}
	if a.state != a.shown {
		size += proto.Size(a.shown)
	}
	size += proto.Size(a.header) + proto.Size(&journalv1.Feed{Entries: a.feed.GetEntries()[n:]})
	size += sizeOf(a.Context.Entries()) + sizeOf(a.changes.Entries()) + recordFraming
	if size > a.Limits.Record {
		return model.OverLimit("record", "entities.Record", size, a.Limits.Record)
	}
	return nil
}

// keep accepts a successful attempt to fold the first n journal entries. It copies the attempt's changes into
// the handler's context, so that they are committed, and removes those entries from the feed.
func (a *attempt) keep(slot *journalv1.Slot, n int) error {
	for _, e := range a.changes.Entries() {
		a.Context.SetEntry(e)
	}
	for _, prefix := range a.garbage {
		a.discard(prefix)
	}
	for _, line := range a.logged {
		_ = a.Context.Log().Handler().Handle(context.Background(), line) // this handler only stores the line
	}
	a.changed = a.changed || slot.GetExists() != a.slot.GetExists()
	slot.Exists, slot.Scope = a.slot.GetExists(), a.slot.GetScope()
	a.feed.Entries, a.folded = a.feed.GetEntries()[n:], a.folded+n
	if a.state != a.shown {
		return put(a.Context, stateKey(slot), a.state)
	}
	return nil
}

// sizeOf estimates how many bytes the given table changes add to a record.
func sizeOf(entries []*model.Entry) (size int) {
	for _, e := range entries {
		size += len(e.Key) + len(e.Type) + len(e.Data) + entryFraming
	}
	return size
}
