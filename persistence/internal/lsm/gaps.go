package lsm

import (
	"sync"

	"writ/persistence/internal/memtable"
)

// maxGapBytes limits the memory for the gaps of one tree.
const maxGapBytes = 256 << 10

// gaps holds the key ranges of a tree in which cursors have found nothing but tombstones. The head of a queue is such
// a range. In a large tree, its tombstones can stay for long, and only the first cursor has to step through them.
//
// Merges do not change a tree's content, so its gaps hold until the next flush. They are safe for concurrent use.
type gaps struct {
	mu     sync.Mutex
	ranges memtable.Gaps
}

func (g *gaps) add(start, end string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ranges.Bytes() > maxGapBytes {
		g.ranges = memtable.Gaps{}
	}
	g.ranges.Add(start, end)
}

// end returns the end of the gap that contains a key, if there is one.
func (g *gaps) end(key string) (string, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ranges.End(key)
}

// without returns the gaps that are left after a flush has written the given changes.
func (g *gaps) without(changes changes) *gaps {
	g.mu.Lock()
	next := &gaps{ranges: g.ranges.Copy()}
	g.mu.Unlock()
	if next.ranges.Bytes() == 0 {
		return next
	}
	for key, it := range changes.all {
		if it.Value != nil {
			next.ranges.Cut(key)
		}
	}
	return next
}
