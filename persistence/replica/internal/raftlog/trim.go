package raftlog

import (
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// MinTrailing is the smallest number of entries that a log keeps. A follower that is
// Lags by a moment should not need a whole file.
const MinTrailing = 64

// CatchUpLimit is the index behind which a follower is cheaper to serve with a snapshot of
// the given size than from the log. A follower whose link is faster than the writes is
// never that far behind when it has installed a snapshot, so one is enough.
func (l *Log) CatchUpLimit(snapshotBytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sizes.before(snapshotBytes + maxHeldLogs*l.limit)
}

// FirstNeeded is where a log of so many entries begins, or earlier: a restart needs what
// lies above floor, and the receiver of a snapshot what lies above that.
func (l *Log) FirstNeeded(keep, floor uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	index := l.last + 1 - min(l.last, keep)
	index = min(index, floor)
	if l.pinned > 0 && time.Now().Before(l.pinnedUntil) {
		index = min(index, l.pinned)
	}
	return l.firstHeld(index)
}

// EntriesIn is the number of newest entries that have about so many bytes, MinTrailing at least.
func (l *Log) EntriesIn(bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.last-min(l.last, l.sizes.before(bytes)), MinTrailing)
}

// Pin keeps the entries from index on until a time. It takes the place of the pin
// before.
func (l *Log) Pin(index uint64, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pinned, l.pinnedUntil = index, until
}

// logSizes remembers roughly how many bytes of a log lie above an index.
type logSizes struct {
	total int64
	marks []sizeMark // ascending
}

// sizeMark says that the entries up to index, and above the mark before, have
// that many bytes.
type sizeMark struct {
	index uint64
	bytes int64
}

const markBytes = 1 << 20

func (s *logSizes) add(last uint64, bytes int64) {
	s.total += bytes
	if n := len(s.marks); n > 0 && s.marks[n-1].bytes < markBytes {
		s.marks[n-1].bytes += bytes
		s.marks[n-1].index = last
		return
	}
	s.marks = append(s.marks, sizeMark{last, bytes})
}

// before is the highest index with at least keep bytes above it, 0 if none.
func (s *logSizes) before(keep int64) uint64 {
	above := int64(0)
	for _, mark := range slices.Backward(s.marks) {
		if above >= keep {
			return mark.index
		}
		above += mark.bytes
	}
	return 0
}

// cut forgets the entries below index.
func (s *logSizes) cut(index uint64) {
	n := 0
	for n < len(s.marks) && s.marks[n].index < index {
		s.total -= s.marks[n].bytes
		n++
	}
	s.marks = append(s.marks[:0:0], s.marks[n:]...)
}

// HoldsBefore asks the store itself: the bounds move before a trim is committed.
func (l *Log) HoldsBefore(index uint64) (holds bool) {
	l.node.must("find log", func() error {
		it, err := l.node.db.NewIter(&pebble.IterOptions{LowerBound: l.key.log(0), UpperBound: l.key.log(index)})
		if err != nil {
			return err
		}
		holds = it.First()
		return it.Close()
	})
	return holds
}

// Oversize returns a channel that is signalled whenever the log has grown beyond its limit.
func (l *Log) Oversize() <-chan struct{} { return l.oversize }

// Size returns the approximate size of the log's entries in bytes.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sizes.total
}
