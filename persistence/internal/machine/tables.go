package machine

import (
	"iter"
	"math"
	"slices"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
)

// The deletion of an entity removes at most dropStep of its table entries. If more are
// left, it marks the entity's tables as dropped, which hides them from all readers. The leader then removes
// the rest with REMOVE_ENTRIES records. If a commit writes to the tables before that has finished, it first
// removes all remaining entries and the mark, so that its own entries are not hidden. The
// same applies to its timers.

// dropStep is the maximum number of a deleted entity's table entries, of its timers and of its timelines that one record
// removes. It also bounds the bytes of entries that are read to apply the record, because large values are
// stored in chunks and are deleted without being read.
const dropStep = 512

// Drop says how many of one entity's table entries may be removed when the current log entry is applied.
type Drop struct {
	// Name is the entity's encoded name. Entries is the maximum number of table entries that are removed.
	Name    string
	Entries int
	// IfDropped is true if the entries are removed only when the entity's tables are marked as dropped. That
	// mark means that an earlier deletion of the entity has left table entries behind.
	IfDropped bool
}

// Drops yields a Drop for each record of a log entry that may remove table entries. The caller can then read the
// affected part of the shard file before Apply.
func Drops(entry *logentry.Entry) iter.Seq[Drop] {
	return func(yield func(Drop) bool) {
		for i := range entry.Records {
			r := &entry.Records[i]
			name, drop := r.Commit.Entity, Drop{Entries: dropLimit(entry.Format)}
			switch {
			case r.Body == logentry.BodyPurge && r.Purge.Step == recordv1.Purge_REMOVE_ENTRIES:
				name = r.Purge.Entity
			case r.Body != logentry.BodyCommit:
				continue
			case r.Commit.Tombstone:
			case changesTables(&r.Commit):
				drop = Drop{Entries: math.MaxInt, IfDropped: true}
			default:
				continue
			}
			drop.Name = string(codec.AppendName(nil, name))
			if !yield(drop) {
				return
			}
		}
	}
}

func changesTables(c *logentry.Commit) bool {
	return slices.ContainsFunc(c.Mutations, func(m logentry.Mutation) bool { return m.Bucket == codec.TablesBucket })
}

func setsTimers(c *logentry.Commit) bool {
	return slices.ContainsFunc(c.Mutations, func(m logentry.Mutation) bool { return m.Bucket == codec.TimersBucket && !m.Delete })
}

// continueDrop removes more of what the deletion of the entity in sm.plan has left behind, up to the given
// limit. The tag is codec.PurgeTables or codec.PurgeTimers.
func (sm *Machine) continueDrop(tag string, limit int) {
	if name := string(sm.plan.name); sm.view.Dropped(sm.Header, tag, name) && !sm.remove(tag, name, limit) {
		sm.setPurge(tag+name, nil)
	}
}

// drop removes the table entries or the timers of the entity that is being deleted (sm.plan), up to
// dropLimit. If more are left, it marks them as dropped, which hides them until later records remove them.
func (sm *Machine) drop(tag string) {
	if name := string(sm.plan.name); !sm.view.Dropped(sm.Header, tag, name) && sm.remove(tag, name, dropLimit(sm.Header.Format)) {
		sm.setPurge(tag+name, []byte(codec.Present))
	}
}

func (sm *Machine) remove(tag, name string, limit int) (more bool) {
	if tag == codec.PurgeTimers {
		return sm.removeTimers(codec.TimersBucket, name, limit) || sm.removeTimers(codec.FinishedBucket, name, limit)
	}
	return sm.removeEntries(name, limit)
}

// removeTimers deletes the first timers that an entity's deletion cancels, up to limit, and reports whether
// more may be left.
func (sm *Machine) removeTimers(b codec.Bucket, name string, limit int) (more bool) {
	var keys []string // collected first, because a write invalidates the cursor
	c := sm.view.Cursor(b, name)
	for more = c.First(); more && len(keys) < limit; more = c.Next() {
		if codec.Cancelled(c.Key()) {
			keys = append(keys, c.Key())
		}
	}
	for _, key := range keys {
		sm.deleteTimer(b, key)
	}
	return more
}

// removeEntries deletes an entity's first table entries, up to limit, and reports whether more are left.
func (sm *Machine) removeEntries(name string, limit int) (more bool) {
	v := sm.view
	var keys []string // collected first, because a write invalidates the cursor
	c := v.Cursor(codec.TablesBucket, name)
	for more = c.First(); more && len(keys) < limit; more = c.Next() {
		keys = append(keys, c.Key())
	}
	for _, key := range keys {
		sm.delete(codec.TablesBucket, key, v.Probe(codec.TablesBucket, key))
	}
	if len(keys) > 0 {
		v.NoteGap(name, keys[0])
	}
	return more
}
