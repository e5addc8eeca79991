package table

import (
	"encoding/binary"
	"os"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/ribbon"
)

const (
	// maxOrderedGap is the distance up to which two misses count as ordered. Random ones are rarely that close.
	maxOrderedGap = 16 << 10
	// lookAhead is the number of bytes that are requested after such a miss.
	lookAhead = 64 << 10
)

// Reader reads tables. It is not safe for concurrent use.
type Reader struct {
	Disk  layout.Disk
	Cache *Cache
	Mode  layout.Mode
	// ReadsAhead makes a read from the disk also bring the following bytes into the page cache. A scan in many short
	// steps then needs as few operations as a long one.
	ReadsAhead bool
	// BytesRead counts the bytes of the data blocks that were used.
	BytesRead int

	index, block blockIterator
}

// Read returns a part of an extent, unverified, in a new slice.
func (r *Reader) Read(e *extent.Extent, at, size int) []byte {
	b := make([]byte, size)
	if !r.Disk.ReadCached(b, e.At+int64(at)) {
		r.readMissed(b, e, at)
	}
	return b
}

// readMissed fills b with a part of an extent that is not in the page cache.
func (r *Reader) readMissed(b []byte, e *extent.Extent, at int) {
	size, offset := len(b), e.At+int64(at)
	switch {
	case r.Mode == layout.NonBlocking:
		panic(&layout.MissError{Disk: r.Disk, At: offset, Size: size})
	case r.ReadsAhead && size < maxReadAhead:
		ahead := make([]byte, max(size, min(maxReadAhead, e.Size-at)))
		if r.Disk.Read(ahead, offset) == nil {
			copy(b, ahead)
			break
		}
		fallthrough // the error may lie in bytes that nobody needs
	default:
		codec.Must(r.Disk.Read(b, offset))
	}
}

// ReadInBulk is like Read for data that is read only once. In the mode layout.Bulk, it bypasses the page cache.
func (r *Reader) ReadInBulk(e *extent.Extent, at, size int) []byte {
	if r.Mode != layout.Bulk {
		return r.Read(e, at, size)
	}
	b := make([]byte, size)
	codec.Must(r.Disk.ReadUncached(b, e.At+int64(at)))
	return b
}

func (r *Reader) section(t *Table, from, to int) []byte {
	return OpenSection(t.Extent.ID, from, r.Read(t.Extent, from, to-from))
}

// cached returns the section that belongs into a slot.
func (r *Reader) cached(t *Table, s *slot, from, to int) []byte {
	content := s.get()
	if content == nil {
		content = r.section(t, from, to)
		r.Cache.fill(s, content)
	}
	return content
}

// MayHold returns false only if a table lacks the probe's key or group.
func (r *Reader) MayHold(t *Table, p ribbon.Probe) bool {
	return ribbon.Filter(r.cached(t, &t.filter, t.FilterAt, t.Size)).MayHold(p)
}

// Get returns the entry of a key. It does not test the filter.
func (r *Reader) Get(t *Table, key string) (_ Entry, ok bool) {
	r.index.open(r.cached(t, &t.index, t.IndexAt, t.FilterAt))
	if !r.index.seek(key) {
		return Entry{}, false
	}
	at, size := position(r.index.Value)
	r.block.open(r.cachedBlock(t, at, size))
	r.BytesRead += size
	ok = r.block.seek(key) && string(r.block.Key) == key
	return r.block.Entry, ok
}

func (r *Reader) cachedBlock(t *Table, at, size int) []byte {
	id := blockID{t.Extent, at}
	block := r.Cache.block(id)
	if block == nil {
		block = OpenSection(t.Extent.ID, at, r.readBlock(t, at, size))
		r.Cache.add(id, block)
	}
	return block
}

func (r *Reader) readBlock(t *Table, at, size int) []byte {
	b := make([]byte, size)
	if !r.Disk.ReadCached(b, t.Extent.At+int64(at)) {
		r.anticipate(t, int64(at), int64(at+size))
		r.readMissed(b, t.Extent, at)
	}
	return b
}

// anticipate requests the bytes after a missed block, if that closely follows the table's previous miss. Cleanup looks
// its keys up in order, and would otherwise need an operation for each block. It does not wait for the disk.
func (r *Reader) anticipate(t *Table, from, to int64) {
	previous := t.requested.Load()
	if previous-lookAhead <= from && to <= previous {
		return // the block may be on its way
	}
	if previous > 0 && previous < to && from-previous <= maxOrderedGap {
		// A request that began in the missed block's last page would stop there.
		page := int64(os.Getpagesize())
		next := (t.Extent.At+to+page-1)/page*page - t.Extent.At
		to = min(to+lookAhead, int64(t.IndexAt))
		if next < to {
			r.Disk.ReadCached(make([]byte, to-next), t.Extent.At+next)
		}
	}
	t.requested.Store(to)
}

// position decodes the value of an index entry.
func position(value []byte) (at, size int) {
	first, n := binary.Uvarint(value)
	second, _ := binary.Uvarint(value[n:])
	return int(first), int(second)
}
