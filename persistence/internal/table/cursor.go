package table

import (
	"writ/persistence/internal/layout"
)

// maxReadAhead limits the bytes that a cursor reads at a time. Network volumes count this much as one operation.
const maxReadAhead = 256 << 10

// Cursor iterates over the entries of one table after the other. While it moves forward in small steps, it doubles the
// size of its reads.
type Cursor struct {
	// Entry is the current entry. It must not be changed.
	*Entry

	reader       *Reader
	table        *Table
	index, block blockIterator
	blockAt      int // offset of the open block, or -1
	// ahead holds the bytes that were read from offset aheadAt on. passed is the end of the last read.
	ahead           []byte
	aheadAt, passed int
	window          int // size of the last read
}

// NewCursor returns a cursor without a table. Set "sequential" if it will certainly read many blocks.
func (r *Reader) NewCursor(sequential bool) *Cursor {
	c := &Cursor{reader: r}
	c.Entry = &c.block.Entry
	if sequential {
		c.window = maxReadAhead
	}
	return c
}

// Open makes the cursor read another table. Seek must be called next.
func (c *Cursor) Open(t *Table) {
	r := c.reader
	if c.window < maxReadAhead && r.Mode != layout.Bulk {
		c.open(t, r.cached(t, &t.index, t.IndexAt, t.FilterAt), nil)
		return
	}
	index := t.index.get()
	if index == nil { // do not cache it, because a long scan would push everything else out
		index = r.section(t, t.IndexAt, t.FilterAt)
	}
	c.open(t, index, nil)
}

func (c *Cursor) open(t *Table, index, content []byte) {
	c.table = t
	c.index.open(index)
	c.blockAt = -1
	c.ahead = content
	c.aheadAt, c.passed = 0, 0
}

// Seek moves to the first entry at or after a key, which must not be higher than the table's last one.
func (c *Cursor) Seek(key string) {
	if !c.index.seek(key) {
		panic(errMalformed)
	}
	c.openBlock()
	if !c.block.seek(key) && !c.Next() {
		panic(errMalformed)
	}
}

// Next moves to the next entry of the table, and reports whether there is one.
func (c *Cursor) Next() bool {
	for !c.block.advance() {
		if !c.index.advance() {
			return false
		}
		c.openBlock()
	}
	return true
}

// openBlock opens the block at which the index stands.
func (c *Cursor) openBlock() {
	at, size := position(c.index.Value)
	if at != c.blockAt {
		c.block.open(c.readBlock(at, size))
		c.blockAt = at
		c.reader.BytesRead += size
	}
}

func (c *Cursor) readBlock(at, size int) []byte {
	if at < c.aheadAt || at+size > c.aheadAt+len(c.ahead) {
		if !c.continues(at) {
			c.window, c.passed = size, at+size
			return c.reader.cachedBlock(c.table, at, size)
		}
		c.window = max(size, min(2*c.window, maxReadAhead))
		c.ahead = c.reader.ReadInBulk(c.table.Extent, at, min(c.window, c.table.IndexAt-at))
		c.aheadAt, c.passed = at, at+len(c.ahead)
	}
	return OpenSection(c.table.Extent.ID, at, c.ahead[at-c.aheadAt:][:size])
}

// continues reports whether a read at an offset would continue a sequential one.
func (c *Cursor) continues(at int) bool {
	if c.passed == 0 && c.window >= maxReadAhead {
		return true // the cursor has entered the table in the middle of a long scan
	}
	return c.passed-c.window <= at && at < c.passed+c.window
}
