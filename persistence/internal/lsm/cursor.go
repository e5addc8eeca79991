package lsm

import (
	"slices"
	"strings"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/table"
)

// A cursor records a gap once it has passed minGap tombstones in a row. It extends the gap after each further
// gapProgress, so that a read that is abandoned and repeated does not begin again.
const (
	minGap      = 16
	gapProgress = 256
)

// cursor is a [layout.Cursor].
type cursor struct {
	merging
	reader *table.Reader
	tree   *tree
	// visible is the tree's runs, or only its newest ones.
	visible     []*run
	prefix, end string
	// low is a lower bound: the runs stand at their first keys at or after it. It is nil before the first seek.
	low []byte
	// tombstone is the key of the last one that was passed.
	tombstone []byte
}

func (c *cursor) Seek(from, end string) []byte {
	from = max(from, c.prefix)
	if c.low != nil && from >= string(c.low) && end == c.end {
		c.skipTo(from)
	} else {
		c.end = end
		c.start(from)
	}
	c.low = append(append(c.low[:0], from...), 0)[:len(from)] // not nil, even if it is empty
	return c.skipTombstones()
}

// start positions each run that can have keys in the cursor's range.
func (c *cursor) start(from string) {
	if end, ok := c.tree.gaps.end(from); ok {
		from = end
	}
	group := c.prefix[:c.tree.id.group(c.prefix)]
	probe := table.GroupProbe(group)
	c.runs = c.runs[:0]
	for _, r := range slices.Backward(c.visible) {
		key := max(from, r.from)
		i := r.find(key)
		if i == len(r.tables) || !c.covers(max(key, r.tables[i].First)) {
			continue
		}
		// If the group went on in the next table, it would also include the last key of this one.
		if group != "" && c.tree.filtersGroups(r) && !c.reader.MayHold(r.tables[i], probe) {
			continue
		}
		it := newRunIterator(c.reader.NewCursor(false), r)
		it.seekIn(i, key)
		c.runs = append(c.runs, it)
	}
	c.settle()
}

// covers reports whether a key that is not below the cursor's range lies in it.
func (c *cursor) covers(key string) bool {
	return strings.HasPrefix(key, c.prefix) && (c.end == "" || key < c.end)
}

func (c *cursor) Next() []byte {
	c.low = append(append(c.low[:0], c.top.Key...), 0)
	c.next(nil)
	return c.skipTombstones()
}

func (c *cursor) Value() layout.Value { return valueOf(c.top.Entry) }

func (c *cursor) inRange() bool { return c.top != nil && c.covers(codec.Borrow(c.top.Key)) }

// skipTombstones moves to the first key in the range that is not deleted, and returns it.
func (c *cursor) skipTombstones() []byte {
	passed := 0
	for ; c.inRange() && c.top.Kind == table.Tombstone; passed++ {
		c.tombstone = append(c.tombstone[:0], c.top.Key...)
		if end, ok := c.tree.gaps.end(codec.Borrow(c.top.Key)); ok {
			c.skipTo(end)
		} else {
			c.next(nil)
		}
		if passed%gapProgress == gapProgress-1 {
			c.noteGap()
		}
	}
	if passed >= minGap {
		c.noteGap()
	}
	if !c.inRange() {
		return nil
	}
	return c.top.Key
}

// noteGap records that no key exists from c.low to the current position. The cursor knows nothing beyond its range,
// because it leaves out the runs that have no keys in it.
func (c *cursor) noteGap() {
	if len(c.visible) < len(c.tree.runs) {
		return // the other runs can have keys between the tombstones
	}
	end := string(c.tombstone) + "\x00"
	if c.inRange() {
		end = string(c.top.Key)
	}
	if start := max(string(c.low), "\x00"); start < end {
		c.tree.gaps.add(start, end)
	}
}
