package raftlog

import (
	"encoding/json"
	"maps"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// restoredHoldLife is how long a hold lasts after a restart, unless its backup renews it.
const restoredHoldLife = time.Minute

// maxHeldLogs limits how much of a log backups can keep from being trimmed, as a multiple of the log's usual
// size limit. Without it, a backup that keeps renewing its Hold but makes no progress could fill the disk.
const maxHeldLogs = 4

// Hold is a backup's request to retain the log entries that it still has to read. It has an expiry time.
type Hold struct {
	first uint64
	until time.Time
}

// HoldsForChild returns the holds (requests of backups to retain entries) that a child shard inherits from
// this log in a split. Each begins at the given index, that of the child's first entry. The backups that read
// this log will also need the child's log, but do not know of the child yet.
func (l *Log) HoldsForChild(first uint64) map[string]Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited := map[string]Hold{}
	for holder, k := range l.kept {
		inherited[holder] = Hold{first, k.until}
	}
	return inherited
}

// Keep retains the log entries from the given index onward, for the given duration, on behalf of the backup
// that "holder" names. It replaces that backup's previous [Hold]. An index of 0 only releases that Hold.
func (l *Log) Keep(holder string, first uint64, life time.Duration) {
	l.mu.Lock()
	l.kept[holder] = Hold{first, time.Now().Add(life)}
	l.mu.Unlock()
	l.SaveHolds()
}

// SaveHolds removes the holds (requests of backups to retain entries) that have expired or were released. If
// the set of backups with a hold has changed since the last save, it then stores the remaining holds, so that
// they survive a restart. The write needs no sync of its own, because the sync of the next log entries covers
// it.
func (l *Log) SaveHolds() {
	l.saving.Lock()
	defer l.saving.Unlock()
	now, holds := time.Now(), map[string]uint64{}
	l.mu.Lock()
	maps.DeleteFunc(l.kept, func(_ string, k Hold) bool { return k.first == 0 || now.After(k.until) })
	for holder, k := range l.kept {
		holds[holder] = k.first
	}
	l.mu.Unlock()
	if maps.EqualFunc(holds, l.saved, func(_, _ uint64) bool { return true }) {
		return
	}
	l.node.must("store holds", func() error {
		encoded, err := json.Marshal(holds)
		if err != nil {
			return err
		}
		return l.node.db.Set(l.key.stable([]byte(stableHolds)), encoded, pebble.NoSync)
	})
	l.saved = holds
}

// restoreHolds loads the holds that SaveHolds has stored. The stored indexes may be out of date, so a hold
// may retain more entries than necessary until its backup updates it.
func (l *Log) restoreHolds() {
	_ = json.Unmarshal(l.Value(stableHolds), &l.saved) // without the value, there are no holds
	for holder, first := range l.saved {
		l.kept[holder] = Hold{max(first, l.first), time.Now().Add(restoredHoldLife)}
	}
}

// firstHeld returns the index of the first entry that a backup needs, or the given index if that is lower.
// The caller must have locked l.mu.
func (l *Log) firstHeld(index uint64) uint64 {
	for _, k := range l.kept {
		if time.Now().Before(k.until) && k.first >= l.first && k.first >= l.sizes.before(maxHeldLogs*l.limit) {
			index = min(index, k.first)
		}
	}
	return index
}

// Keeps reports whether a backup still needs an entry at or below an index.
func (l *Log) Keeps(index uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.kept {
		if k.first <= index && time.Now().Before(k.until) {
			return true
		}
	}
	return false
}

// Renew sets the named backup's Hold to expire after the given duration from now. It does nothing if that
// backup has no Hold.
func (l *Log) Renew(holder string, life time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k, ok := l.kept[holder]; ok {
		l.kept[holder] = Hold{k.first, time.Now().Add(life)}
	}
}

// Inherit adds the holds that [Log.HoldsForChild] returned for the parent's log in a split, so that this
// child's log retains its entries for the same backups.
func (l *Log) Inherit(holds map[string]Hold) {
	for holder, k := range holds {
		l.Keep(holder, k.first, time.Until(k.until))
	}
}
