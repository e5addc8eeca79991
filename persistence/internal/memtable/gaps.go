package memtable

import "github.com/tidwall/btree"

// gaps holds key ranges of the tables bucket that contain no entry, either in the [Level] that owns the gaps
// or in any older data. A cursor jumps over such a range. This matters for a table that is used as a queue:
// without gaps, each read of its first entry would step through all entries deleted since the last flush.
type gaps struct {
	ends  btree.Map[string, string] // maps each range's start to its exclusive end; ranges do not overlap
	bytes int64
}

// gapOverhead is the approximate memory that a range needs in addition to its keys.
const gapOverhead = 64

func (g *gaps) set(start, end string) {
	g.ends.Set(start, end)
	g.bytes += int64(len(start) + len(end) + gapOverhead)
}

func (g *gaps) delete(start string) {
	end, _ := g.ends.Delete(start)
	g.bytes -= int64(len(start) + len(end) + gapOverhead)
}

// floor returns the last gap that starts at or before the given key. If there is none, it returns empty
// strings.
func (g *gaps) floor(key string) (start, end string) {
	g.ends.Descend(key, func(s, e string) bool {
		start, end = s, e
		return false
	})
	return start, end
}

// AddGap records that no table entry exists in start ≤ key < end. It merges adjacent ranges.
func (l *Level) AddGap(start, end string) {
	for {
		s, e := l.gaps.floor(end)
		if e < start {
			break
		}
		l.gaps.delete(s)
		start, end = min(start, s), max(end, e)
	}
	l.gaps.set(start, end)
}

// CutGap removes a key from the gaps, which are the key ranges that are known to hold no table entry. It must
// be called whenever a table entry is written.
func (l *Level) CutGap(key string) {
	start, end := l.gaps.floor(key)
	if end <= key {
		return
	}
	l.gaps.delete(start)
	if start < key {
		l.gaps.set(start, key)
	}
	if next := key + "\x00"; next < end {
		l.gaps.set(next, end)
	}
}

// GapEnd reports whether a key of the tables bucket lies in a gap, which is a key range that is known to hold
// no entry. If so, it returns the gap's exclusive end.
func (l *Level) GapEnd(key string) (end string, ok bool) {
	_, end = l.gaps.floor(key)
	return end, key < end
}
