package sink

import (
	"sync/atomic"
)

// freeMultiple is how many times the free memory the calls of one sink may hold. A sink that hangs therefore leaves a
// fifth for the others.
const freeMultiple = 4

// callMemory is the memory of a node's running calls. A turn holds its bytes together with its slot, so calls wait for
// both in one queue. It is safe for concurrent use.
type callMemory struct {
	limit func() int64 // nil if there is none
	used  atomic.Int64
}

// allows reports whether a sink whose calls hold some bytes may start another. It may always run one, of any size.
func (m *callMemory) allows(held int64) bool {
	return held == 0 || m.limit == nil || held/freeMultiple < m.limit()-m.used.Load()
}

// ReservedBytes returns the memory that running calls hold. It is 0 for a nil set.
func (s *Set) ReservedBytes() int64 {
	if s == nil {
		return 0
	}
	return s.memory.used.Load()
}

// requestBytes returns the size of an attempt's events and their JSON, which is estimated for all but the first.
func (a *Attempt) requestBytes() int64 {
	size := len(a.events[0].Data) + len(a.events[0].Body)
	for _, row := range a.rows[1:] {
		size += 2 * len(row.GetEvent().GetData())
	}
	return int64(size)
}

// largeReplies is the size from which the replies to an attempt count as large.
const largeReplies = 16 << 10

// LargeReplyBytes returns the size of the replies that Send has got, or 0 if they are too small to matter.
func (a *Attempt) LargeReplyBytes() (size int64) {
	for i := range a.results {
		if answer := a.results[i].Answer; answer != nil {
			size += int64(len(answer.Body))
		}
	}
	if size < largeReplies {
		return 0
	}
	return size
}
