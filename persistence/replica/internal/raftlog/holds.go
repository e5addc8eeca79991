package raftlog

import (
	"maps"
	"time"
)

// maxHeldLogs limits the growth of a log that backups are retaining, as a multiple of the log's usual size. A
// backup that renews its hold but makes no progress must not fill the disk.
const maxHeldLogs = 4

// Hold retains the entries that one backup still has to read, until it expires.
type Hold struct {
	first uint64
	until time.Time
}

// HoldsForChild returns the holds that a new child inherits. Each of them begins at the child's first entry.
// The backups that read this log will also need the child's log, but do not know of the child yet.
func (l *Log) HoldsForChild(first uint64) map[string]Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited := map[string]Hold{}
	for holder, k := range l.kept {
		inherited[holder] = Hold{first, k.until}
	}
	return inherited
}

// Keep retains the entries from the index "first" on, for the given time. It replaces the holder's previous
// hold. An index of 0 releases the hold.
func (l *Log) Keep(holder string, first uint64, life time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept == nil {
		l.kept = map[string]Hold{}
	}
	now := time.Now()
	l.kept[holder] = Hold{first, now.Add(life)}
	maps.DeleteFunc(l.kept, func(_ string, k Hold) bool { return k.first == 0 || now.After(k.until) })
}

// firstHeld returns the first entry that a backup needs, or the given index if that is lower. The caller
// holds mu.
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

// Renew extends a holder's hold, if it has one.
func (l *Log) Renew(holder string, life time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k, ok := l.kept[holder]; ok {
		l.kept[holder] = Hold{k.first, time.Now().Add(life)}
	}
}

// Inherit adds the holds that [Log.HoldsForChild] returned for the parent's log.
func (l *Log) Inherit(holds map[string]Hold) {
	for holder, k := range holds {
		l.Keep(holder, k.first, time.Until(k.until))
	}
}
