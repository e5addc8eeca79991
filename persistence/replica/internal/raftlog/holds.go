package raftlog

import (
	"maps"
	"time"
)

// maxHeldLogs is how many times its usual bytes a log may take for backups. One that lives but
// gets nowhere must not fill the disk.
const maxHeldLogs = 4

// Hold is what one backup still has to read.
type Hold struct {
	first uint64
	until time.Time
}

// HoldsForChild is what a new child keeps from its first entry on: the backups that follow this
// log will follow the child's, but have not heard of it yet.
func (l *Log) HoldsForChild(first uint64) map[string]Hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited := map[string]Hold{}
	for holder, k := range l.kept {
		inherited[holder] = Hold{first, k.until}
	}
	return inherited
}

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

// firstHeld lowers an index to what backups need. The caller holds mu.
func (l *Log) firstHeld(index uint64) uint64 {
	for _, k := range l.kept {
		if time.Now().Before(k.until) && k.first >= l.first && k.first >= l.sizes.before(maxHeldLogs*l.limit) {
			index = min(index, k.first)
		}
	}
	return index
}

// Keeps reports whether a backup still needs an entry up to an index.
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
