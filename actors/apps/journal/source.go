package journal

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

func findJournal(h *journalv1.Header, name string) *journalv1.Journal {
	for _, j := range h.GetJournals() {
		if j.GetName() == name {
			return j
		}
	}
	return nil
}

func findPosition(j *journalv1.Journal, t Target) *journalv1.Position {
	for _, at := range j.GetPositions() {
		if at.GetKind() == t.Kind && at.GetRevision() == t.Revision {
			return at
		}
	}
	return nil
}

// record stores the journal changes that a handler has made, sends the new entries to the read models, and
// trims the journals. The handler does not fail if an entry cannot be routed to a read model. The entry then
// stays unsent, and background maintenance reports the reason.
func (t *Turn) record() error {
	appended, err := t.append()
	if err != nil {
		return err
	}
	deleted := t.Context.Deleted()
	for _, j := range t.header.GetJournals() {
		n := appended[j.GetName()]
		if n == 0 && !deleted {
			continue
		}
		t.retire(j)
		before := j.GetLast() - uint64(n)
		for _, to := range t.targets(j) {
			// Send up to twice as many entries as were appended, so that a busy entity also works off its
			// backlog. But skip a revision of a read model that has received none of the journal's earlier
			// entries, because sending them would start a rebuild of the read model. Rebuilds are left to
			// background maintenance, which first waits until all leaders run a binary with that revision.
			limit := 2 * n
			if deleted {
				limit = max(limit, batchEntries)
			} else if t.Congested || findPosition(j, to).GetSent() == 0 && before > 0 {
				continue
			}
			at := t.position(j, to)
			replays, gap := at.GetSent() < before, at.GetSent() < j.GetRemoved()
			if err := t.send(j, to, at, limit); err != nil && !isStuck(err) {
				return err
			}
			// Call awaitDelivery if this commit has sent the last of a backlog of journal entries, or has
			// told the read model's ledger that entries were removed before they could be sent. This revision
			// of the read model must not serve reads until those events have arrived. Do not call
			// awaitDelivery for every commit: a busy entity would always be waiting for its newest event, and
			// would never count as caught up.
			if gap || replays && at.GetSent() == j.GetLast() {
				t.awaitDelivery(at)
			}
		}
		if err := t.trim(j, 2*n); err != nil {
			return err
		}
	}
	if deleted {
		t.reportDeletion()
	}
	return nil
}

func isStuck(err error) bool {
	_, stuck := errors.AsType[*StuckError](err)
	return stuck
}

// append stores the entries that the handler has appended, and returns how many there are for each journal.
func (t *Turn) append() (map[string]int, error) {
	c := t.Context
	if len(c.Journaled()) == 0 {
		return nil, nil
	}
	appended := map[string]int{}
	for _, change := range c.Journaled() {
		j := findJournal(t.header, change.Journal)
		if j == nil {
			j = &journalv1.Journal{Name: change.Journal}
			t.header.Journals = append(t.header.Journals, j)
		}
		t.changed = true
		if change.Type == "" {
			j.Cleared = j.GetLast()
			continue
		}
		e := &journalv1.Entry{
			Sequence: j.GetLast() + 1, Time: c.Time().UnixNano(), Version: t.Version, Type: change.Type, Data: change.Data,
			LogTime: max(t.LogTime, 1),
		}
		if j.GetRemoved() == j.GetLast() {
			j.Oldest, j.OldestLogTime = e.GetTime(), e.GetLogTime()
		}
		j.Last++
		appended[change.Journal]++
		if err := put(c, entryKey(j.GetName(), j.GetLast()), e); err != nil {
			return nil, err
		}
	}
	return appended, nil
}

// targets returns the revisions of read models to which the entries of the journal j must be sent. It
// includes each revision in this binary that folds j, unless a newer revision already serves reads.
func (t *Turn) targets(j *journalv1.Journal) (targets []Target) {
	for _, to := range t.Plan.Targets {
		if to.Fold(t.Plan.Def.Name(), j.GetName()) != nil && to.Revision >= t.serving(to.Kind) {
			targets = append(targets, to)
		}
	}
	return targets
}

// retire makes the journal j forget how far it was sent to each obsolete revision of a read model. A revision
// is obsolete once a newer one serves reads.
func (t *Turn) retire(j *journalv1.Journal) {
	j.Positions = slices.DeleteFunc(j.GetPositions(), func(at *journalv1.Position) bool {
		serving := t.serving(at.GetKind())
		if at.GetRevision() >= serving {
			return false
		}
		if t.header.Serving == nil {
			t.header.Serving = map[string]uint32{}
		}
		t.header.Serving[at.GetKind()], t.changed = serving, true
		return true
	})
}

func (t *Turn) position(j *journalv1.Journal, to Target) *journalv1.Position {
	at := findPosition(j, to)
	if at == nil {
		at = &journalv1.Position{Kind: to.Kind, Revision: to.Revision}
		j.Positions = append(j.Positions, at)
	}
	return at
}

// awaitDelivery records that one revision of a read model must wait for the events that the entity has emitted
// so far. Until they have all been applied, the entity does not count as caught up, and the revision cannot
// begin to serve reads. sendPosition is the journal's send position for that revision, and stores the number
// of the last event to wait for.
func (t *Turn) awaitDelivery(sendPosition *journalv1.Position) {
	sendPosition.Unconfirmed = t.Sequence + uint64(len(t.Context.Emitted()))
}

// send emits up to limit entries of the journal j to one revision of a read model, or fewer if the commit is
// full. send starts after lastSent, and updates it.
func (t *Turn) send(j *journalv1.Journal, to Target, lastSent *journalv1.Position, limit int) error {
	c := t.Context
	if lastSent.GetSent() < j.GetRemoved() {
		if len(c.Emitted()) >= t.Limits.Events {
			return nil
		}
		t.reportGap(j, lastSent)
		lastSent.Sent, t.changed = j.GetRemoved(), true
	}
	fold, feeds := to.Fold(t.Plan.Def.Name(), j.GetName()), map[string]*journalv1.Feed{}
	for ; limit > 0 && lastSent.GetSent() < j.GetLast(); limit-- {
		e, err := t.tables().entry(j.GetName(), lastSent.GetSent()+1)
		if err != nil {
			return err
		}
		e.LogTime = 0 // a log time has no meaning in another shard
		id, err := t.route(fold, e)
		if err != nil {
			return &StuckError{model.To(fold.Kind, c.Self().ID), j.GetName(), e.GetSequence(), err}
		}
		if id != "" {
			feed, size := feeds[id], proto.Size(e)
			opens := feed == nil || len(feed.GetEntries()) == feedEntries
			// Stop when the commit is full. Leave space for one more event, because the entity may have to
			// report its own deletion to the read model's ledger.
			if t.bytes > 0 && t.bytes+size > t.Limits.Bytes || opens && len(c.Emitted())+1 >= max(t.Limits.Events, 2) {
				return nil
			}
			if opens {
				feed = &journalv1.Feed{Journal: j.GetName(), Revision: to.Revision}
				feeds[id] = feed
				// Emit the feed while it is still empty. Emitted events are encoded only after the handler
				// has finished, so entries can still be added to it.
				c.Emit(model.To(to.Kind, id), feed)
			}
			feed.Entries, t.bytes = append(feed.Entries, e), t.bytes+size
		}
		lastSent.Sent, t.changed = e.GetSequence(), true
	}
	return nil
}

func (t *Turn) route(fold *model.JournalFold, e *journalv1.Entry) (id string, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the route function panicked: %v", p)
		}
	}()
	event, err := t.decodeEntry(fold, e)
	if err != nil {
		return "", err
	}
	id = fold.Route(t.Context.Self().ID, e.GetSequence(), timeOf(e), event)
	if len(id) > t.Limits.Name || !utf8.ValidString(id) {
		return "", fmt.Errorf("the route function returned %.64q, but an id is UTF-8 of at most %d bytes", id, t.Limits.Name)
	}
	return id, nil
}

func timeOf(e *journalv1.Entry) time.Time { return time.Unix(0, e.GetTime()).UTC() }

// trim removes up to limit entries that the retention settings no longer keep. It keeps any entry that has
// yet to be sent to a read model.
func (t *Turn) trim(j *journalv1.Journal, limit int) error {
	kept := t.Plan.Def.Journal(j.GetName())
	if dueOf(kept, j) > t.LogTime {
		return nil
	}
	sent := j.GetLast()
	for _, to := range t.targets(j) {
		sent = min(sent, findPosition(j, to).GetSent())
	}
	for limit = t.removals(limit); j.GetRemoved() < j.GetLast(); limit-- {
		e, err := t.tables().entry(j.GetName(), j.GetRemoved()+1)
		if err != nil {
			return err
		}
		t.setOldest(j, e, kept.MaxAge > 0)
		past := e.GetSequence() <= surplus(kept, j) || kept.MaxAge > 0 && t.LogTime-j.GetOldestLogTime() >= int64(kept.MaxAge)
		if !past || limit <= 0 || e.GetSequence() > sent {
			break
		}
		remove(t.Context, entryKey(j.GetName(), e.GetSequence()))
		j.Removed, j.RemovedStamp, t.changed = e.GetSequence(), tagOf(e), true
	}
	return nil
}

// setOldest records that e is the oldest entry of the journal j. It also records the log time from which the
// entry's age is measured.
//
// An entry from before format 5 has no log time, only a wall-clock time that may have been wrong. If the
// journal is trimmed by age, the age of such an entry counts from the log time at which setOldest first saw it
// in the journal.
func (t *Turn) setOldest(j *journalv1.Journal, e *journalv1.Entry, trimmedByAge bool) {
	since := e.GetLogTime()
	if since == 0 && trimmedByAge {
		if e.GetSequence() > j.GetSeenThrough() {
			j.SeenThrough, j.SeenAt, t.changed = j.GetLast(), max(t.LogTime, 1), true
		}
		since = j.GetSeenAt()
	}
	t.changed = t.changed || since != j.GetOldestLogTime()
	j.Oldest, j.OldestLogTime = e.GetTime(), since
}

// maintainSource does the background work of an entity that keeps journals. The Maintenance request selects
// one of two tasks. If it specifies a read model and a revision, maintainSource sends the next batch of
// entries to that revision, provided that the previous batch has arrived. If it specifies no read model,
// maintainSource trims the journals.
func (t *Turn) maintainSource(work *journalv1.Maintenance) error {
	var stuck error
	for _, j := range t.header.GetJournals() {
		t.retire(j)
		if work.GetKind() == "" {
			if err := t.trim(j, batchRemovals); err != nil {
				return err
			}
		}
		for _, to := range t.targets(j) {
			if to.Kind != work.GetKind() || to.Revision != work.GetRevision() {
				continue
			}
			err := t.catchUp(j, to)
			if err != nil && !isStuck(err) {
				return err
			}
			stuck = cmp.Or(stuck, err)
		}
	}
	return cmp.Or(t.save(), stuck)
}

func (t *Turn) catchUp(j *journalv1.Journal, to Target) error {
	at := t.position(j, to)
	if at.GetUnconfirmed() != 0 {
		if arrived, err := t.Delivered(at.GetUnconfirmed(), to.Kind, LedgerKind); !arrived || err != nil {
			return err
		}
		at.Unconfirmed, t.changed = 0, true
	}
	before := at.GetSent()
	err := t.send(j, to, at, batchEntries)
	if at.GetSent() > before {
		t.awaitDelivery(at)
	}
	return err
}
