package journal

import (
	"cmp"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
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

// Take handles a feed (an event that carries journal entries) in an entity of a read model. It folds as many
// of the entries as it can, and queues the rest in the entity's tables.
//
// What Take does when a fold function fails depends on the feed's revision. If that revision serves reads and
// is the newest in this binary (so no rebuild is under way), Take returns the error. That parks the lane from
// the feed's emitter, while the entries of other emitters continue to be folded.
//
// For any other revision, Take queues the entries and succeeds. The feeds of all revisions share the lane, so
// parking it during a deploy or after a rollback would also stop the revisions that work.
//
// Take also queues a feed if this binary cannot decode it or has no fold function for it, or if earlier feeds
// of the same revision are still queued.
func (t *Turn) Take(state proto.Message, feed *journalv1.Feed) error {
	if err := t.load(); err != nil {
		return err
	}
	if err := t.show(state); err != nil {
		return err
	}
	if feed.GetRevision() < t.header.GetShown() {
		return t.cleanUp()
	}
	slot := findSlot(t.header, feed.GetRevision())
	if slot == nil {
		slot = &journalv1.Slot{Revision: feed.GetRevision()}
		t.header.Slots = append(t.header.Slots, slot)
	}
	feed.SourceKind, feed.SourceId = t.Context.Source().Kind, t.Context.Source().ID
	var err error
	if waits(slot) {
		if err = t.store(slot, feed); err == nil {
			err = t.foldStored(state, slot)
		}
	} else {
		parks := slot.GetRevision() == t.header.GetShown() && slot.GetRevision() == Newest(t.Plan.Def).Revision
		err = t.fold(state, slot, feed, parks)
		if len(feed.GetEntries()) > 0 && (err == nil || isStuck(err)) {
			err = t.store(slot, feed)
		}
	}
	// Ignore a StuckError, which means that a journal entry in the feed cannot be folded. The feed has been
	// stored, and background maintenance reports the error.
	if err != nil && !isStuck(err) {
		return err
	}
	return t.cleanUp()
}

// store queues a feed in the entity's tables, so that its journal entries can be folded later. Each revision
// of the read model has its own queue, which the parameter "slot" selects.
func (t *Turn) store(slot *journalv1.Slot, feed *journalv1.Feed) error {
	slot.Stored, t.changed = slot.GetStored()+1, true
	return put(t.Context, feedKey(slot, slot.GetStored()), feed)
}

// foldStored folds the journal entries that are queued for the given slot's revision of the read model. It
// stops when the queue is empty, the commit has reached its size limit, or an entry fails.
func (t *Turn) foldStored(state proto.Message, slot *journalv1.Slot) error {
	for waits(slot) && t.folded < batchEntries && t.bytes <= t.Limits.Bytes {
		key, feed := feedKey(slot, slot.GetFolded()+1), &journalv1.Feed{}
		if err := t.tables().read(key, feed); err != nil {
			return err
		}
		stored := len(feed.GetEntries())
		t.bytes += proto.Size(feed)
		if err := t.fold(state, slot, feed, false); err != nil {
			return err
		}
		switch left := len(feed.GetEntries()); {
		case left == 0:
			remove(t.Context, key)
			slot.Folded, t.changed = slot.GetFolded()+1, true
		case left < stored:
			return put(t.Context, key, feed)
		default:
			return nil
		}
	}
	return nil
}

func (t *Turn) hiddenState(slot *journalv1.Slot) (proto.Message, error) {
	e, err := t.tables().get(stateKey(slot))
	if e == nil || err != nil {
		return t.Plan.Def.NewState(), err
	}
	return t.Plan.Def.DecodeState(e.Type, e.Data)
}

// show switches an entity of a read model to the serving revision. It replaces the entity's state with the
// state that was computed for that revision, and discards the data of all older revisions.
func (t *Turn) show(state proto.Message) error {
	serving := t.serving(t.Plan.Def.Name())
	if serving <= t.header.GetShown() {
		return nil
	}
	proto.Reset(state)
	if slot := findSlot(t.header, serving); slot != nil {
		next, err := t.hiddenState(slot)
		// Return a retryable error for a state of an unknown type, because a node with another binary may be
		// able to read it.
		if _, other := errors.AsType[*model.OtherStateError](err); other {
			return model.Errorf(model.NotExecuted, "revision %d cannot be read on this node: %v", serving, err)
		}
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

// cleanUp removes as many obsolete table entries as fit into the commit. The entity's header lists their key
// prefixes as Garbage, and cleanUp saves the updated header. It deletes the entity if no revision of the
// projection has any data left in it.
func (t *Turn) cleanUp() error {
	h := t.header
	limit, free := 0, 0
	if len(h.GetGarbage()) > 0 {
		limit = t.removals(batchRemovals)
		free = (t.Limits.Record-t.Limits.State)/2 - sizeOf(t.Context.Entries())
	}
	for len(h.GetGarbage()) > 0 && limit > 0 && free > 0 {
		prefix := string(h.GetGarbage()[0])
		for from := prefix; limit > 0 && free > 0; limit-- {
			e, err := t.tables().First(from, prefix+model.EntriesEnd)
			if err != nil {
				return err
			}
			if e == nil {
				h.Garbage, t.changed = h.GetGarbage()[1:], true
				break
			}
			remove(t.Context, e.Key)
			from, free = e.Key+"\x00", free-len(e.Key)-entryFraming
		}
	}
	if len(h.GetGarbage()) == 0 && !slices.ContainsFunc(h.GetSlots(), func(s *journalv1.Slot) bool { return s.GetExists() || waits(s) }) {
		t.Context.Delete()
	}
	return t.save()
}

// maintainModel does the background work of an entity of a read model. It switches the entity to the serving
// revision, and folds the feeds that are queued for the given revision.
func (t *Turn) maintainModel(state proto.Message, revision uint32) error {
	if err := t.show(state); err != nil {
		return err
	}
	err := t.foldStored(state, findSlot(t.header, revision))
	if err != nil && !isStuck(err) {
		return err
	}
	return cmp.Or(t.cleanUp(), err)
}
