package memtable

import (
	"strings"

	"github.com/tidwall/btree"
)

// Gaps holds key ranges that are known to contain no pair, so that a cursor can jump over them. This matters for
// keys that are used as a queue: without gaps, each read of the first one would step through all deleted ones.
// The zero value has no ranges.
type Gaps struct {
	ends  btree.Map[string, string] // maps each range's start to its exclusive end; ranges do not overlap
	bytes int64
}

// gapOverhead is the approximate memory that a range needs in addition to its keys.
const gapOverhead = 64

// Bytes estimates the memory that the ranges use.
func (g *Gaps) Bytes() int64 { return g.bytes }

// Copy returns a copy in constant time. It counts as a write to g.
func (g *Gaps) Copy() Gaps { return Gaps{*g.ends.Copy(), g.bytes} }

func (g *Gaps) set(start, end string) {
	g.ends.Set(start, end)
	g.bytes += int64(len(start) + len(end) + gapOverhead)
}

func (g *Gaps) delete(start string) {
	end, _ := g.ends.Delete(start)
	g.bytes -= int64(len(start) + len(end) + gapOverhead)
}

// floor returns the last gap that starts at or before the given key. If there is none, it returns empty
// strings.
func (g *Gaps) floor(key string) (start, end string) {
	g.ends.Descend(key, func(s, e string) bool {
		start, end = s, e
		return false
	})
	return start, end
}

// Add records that no pair exists in start ≤ key < end. The start must not be empty. Adjacent ranges are joined.
func (g *Gaps) Add(start, end string) {
	for {
		s, e := g.floor(end)
		if e < start {
			break
		}
		g.delete(s)
		start, end = min(start, s), max(end, e)
	}
	g.set(start, end)
}

// Cut removes a key from the ranges. It must be called for each new key.
func (g *Gaps) Cut(key string) {
	start, end := g.floor(key)
	if end <= key {
		return
	}
	g.delete(start)
	if start < key {
		g.set(start, strings.Clone(key))
	}
	if next := key + "\x00"; next < end {
		g.set(next, end)
	}
}

// End reports whether a key lies in a range. If so, it returns the range's exclusive end.
func (g *Gaps) End(key string) (end string, ok bool) {
	_, end = g.floor(key)
	return end, key < end
}
