package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	journalv1 "writ/proto/writ/journal/v1"
)

func findSlot(h *journalv1.Header, revision uint32) *journalv1.Slot {
	for _, s := range h.GetSlots() {
		if s.GetRevision() == revision {
			return s
		}
	}
	return nil
}

func waits(s *journalv1.Slot) bool { return s.GetFolded() < s.GetStored() }

// Take is the handler of a Feed in a read model.
//
// A feed that this binary cannot fold is stored, and not refused. Its lane carries other
// revisions too, which must go on during a deploy and after a rollback.
func (t *Turn) Take(state proto.Message, feed *journalv1.Feed) error {
	if err := t.load(); err != nil {
		return err
	}
	if err := t.show(state); err != nil {
		return err
	}
	if feed.GetRevision() < t.header.GetShown() {
		return t.conclude()
	}
	slot := findSlot(t.header, feed.GetRevision())
	if slot == nil {
		slot = &journalv1.Slot{Revision: feed.GetRevision()}
		t.header.Slots = append(t.header.Slots, slot)
	}
	feed.SourceKind, feed.SourceId = t.Context.Source().Kind, t.Context.Source().ID
	fold, events, err := t.open(feed)
	if err != nil || waits(slot) {
		slot.Stored, t.changed = slot.GetStored()+1, true
		err = put(t.Context, feedKey(slot, slot.GetStored()), feed)
	} else {
		err = t.fold(state, slot, feed, fold, events)
	}
	if err != nil {
		return err
	}
	return t.conclude()
}

// open finds the fold of a feed and decodes its events.
func (t *Turn) open(feed *journalv1.Feed) (*entity.JournalFold, []proto.Message, error) {
	p := t.Plan.Def.Projection(feed.GetRevision())
	fold := p.Fold(feed.GetSourceKind(), feed.GetJournal())
	events := make([]proto.Message, len(feed.GetEntries()))
	for i, e := range feed.GetEntries() {
		err := errNoFold
		if fold != nil {
			events[i], err = decode(fold, e)
		}
		if err != nil {
			return nil, nil, &StuckError{entity.To(feed.GetSourceKind(), feed.GetSourceId()), feed.GetJournal(), e.GetSequence(), err}
		}
	}
	return fold, events, nil
}

var errNoFold = errors.New("this binary's revision does not fold that journal: when you remove a fold, raise the revision")

// fold applies a feed's events to a slot.
func (t *Turn) fold(shown proto.Message, slot *journalv1.Slot, feed *journalv1.Feed, fold *entity.JournalFold, events []proto.Message) (err error) {
	state, hidden := shown, slot.GetRevision() != t.header.GetShown()
	if hidden {
		if state, err = t.hiddenState(slot); err != nil {
			return err
		}
	}
	source := entity.Ref{Tenant: t.Context.Tenant(), Kind: feed.GetSourceKind(), ID: feed.GetSourceId()}
	for i, e := range feed.GetEntries() {
		c := entity.NewContext(t.Context.Self(), source, timeOf(e))
		if err := t.apply(c, slot, func() error { return fold.Apply(c, state, events[i]) }); err != nil {
			return fmt.Errorf("revision %d, entry %d in journal %q of %s/%s: %w", slot.GetRevision(), e.GetSequence(), feed.GetJournal(), source.Kind, source.ID, err)
		}
		if slot.GetExists() == c.Deleted() {
			slot.Exists, t.changed = !c.Deleted(), true
		}
		if c.Deleted() {
			proto.Reset(state)
			t.discard(tablesPrefix(slot))
			slot.Scope++
		}
	}
	if hidden {
		return put(t.Context, stateKey(slot), state)
	}
	return nil
}

// apply runs a fold with the tables of its slot.
func (t *Turn) apply(c *entity.Context, slot *journalv1.Slot, run func() error) (err error) {
	prefix := tablesPrefix(slot)
	c.SetTables(t.tables().under(prefix))
	defer func() {
		if failure := c.Failure(); failure != nil { // a table method has panicked with it
			_, err = recover(), failure
			t.Context.Abort(failure)
		}
	}()
	if err := run(); err != nil {
		return err
	}
	if len(c.Emitted())+len(c.Timers())+len(c.Journaled()) > 0 {
		return errors.New("a fold must not emit events, set timers or append to journals, because a rebuild would repeat that")
	}
	for _, e := range c.Entries() {
		t.Context.SetEntry(&entity.Entry{Key: prefix + e.Key, Type: e.Type, Data: e.Data})
	}
	for _, line := range c.Logged() {
		_ = t.Context.Log().Handler().Handle(context.Background(), line) // it only keeps the line
	}
	return nil
}

func (t *Turn) hiddenState(slot *journalv1.Slot) (proto.Message, error) {
	e, err := t.tables().get(stateKey(slot))
	if e == nil || err != nil {
		return t.Plan.Def.NewState(), err
	}
	state, err := t.Plan.Def.DecodeState(e.Type, e.Data)
	if _, other := errors.AsType[*entity.OtherStateError](err); other { // as for a state that is not hidden
		return nil, entity.Errorf(entity.NotExecuted, "revision %d cannot be read on this node: %v", slot.GetRevision(), err)
	}
	return state, err
}

// show makes the serving revision the entity's state, and discards those before it.
func (t *Turn) show(state proto.Message) error {
	serving := t.serving(t.Plan.Def.Name())
	if serving <= t.header.GetShown() {
		return nil
	}
	proto.Reset(state)
	if slot := findSlot(t.header, serving); slot != nil {
		next, err := t.hiddenState(slot)
		if err != nil {
			return err
		}
		proto.Merge(state, next)
		remove(t.Context, stateKey(slot))
	}
	t.header.Slots = slices.DeleteFunc(t.header.GetSlots(), func(s *journalv1.Slot) bool {
		if s.GetRevision() < serving {
			t.discard(revisionPrefix(s.GetRevision()))
		}
		return s.GetRevision() < serving
	})
	t.header.Shown, t.changed = serving, true
	return nil
}

func (t *Turn) discard(prefix string) {
	t.header.Garbage, t.changed = append(t.header.Garbage, []byte(prefix)), true
}

// conclude removes some garbage, and deletes the entity if no revision has anything in it.
func (t *Turn) conclude() error {
	h := t.header
	for most := t.removals(batchRemovals); len(h.GetGarbage()) > 0 && most > 0; {
		prefix := string(h.GetGarbage()[0])
		for from := prefix; most > 0; most-- {
			e, err := t.tables().First(from, prefix+entity.EntriesEnd)
			if err != nil {
				return err
			}
			if e == nil {
				h.Garbage, t.changed = h.GetGarbage()[1:], true
				break
			}
			remove(t.Context, e.Key)
			from = e.Key + "\x00"
		}
	}
	if len(h.GetGarbage()) == 0 && !slices.ContainsFunc(h.GetSlots(), func(s *journalv1.Slot) bool { return s.GetExists() || waits(s) }) {
		t.Context.Delete()
	}
	return t.save()
}

// tendModel switches to the serving revision, and folds the feeds that wait for a revision.
func (t *Turn) tendModel(state proto.Message, revision uint32) error {
	if err := t.show(state); err != nil {
		return err
	}
	var stuck error
	slot := findSlot(t.header, revision)
	for folded := 0; waits(slot) && folded < feedEntries; {
		key, feed := feedKey(slot, slot.GetFolded()+1), &journalv1.Feed{}
		if err := t.tables().read(key, feed); err != nil {
			return err
		}
		if folded > 0 && (folded+len(feed.GetEntries()) > feedEntries || t.bytes+proto.Size(feed) > t.Limits.Bytes) {
			break
		}
		fold, events, err := t.open(feed)
		stuck = err
		if stuck != nil {
			break
		}
		if err := t.fold(state, slot, feed, fold, events); err != nil {
			return err
		}
		remove(t.Context, key)
		slot.Folded, t.changed = slot.GetFolded()+1, true
		folded, t.bytes = folded+len(events), t.bytes+proto.Size(feed)
	}
	return cmp.Or(t.conclude(), stuck)
}
