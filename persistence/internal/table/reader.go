package table

import (
	"encoding/binary"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/ribbon"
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
	b, offset := make([]byte, size), e.At+int64(at)
	switch {
	case r.Disk.ReadCached(b, offset):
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
	return b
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
		block = r.section(t, at, at+size)
		r.Cache.add(id, block)
	}
	return block
}

// position decodes the value of an index entry.
func position(value []byte) (at, size int) {
	first, n := binary.Uvarint(value)
	second, _ := binary.Uvarint(value[n:])
	return int(first), int(second)
}
