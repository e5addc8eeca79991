package packed

import (
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/inplace"
	"writ/persistence/internal/legacy/keyindex"
)

// Reader is a [layout.Reader]. It has no cursor for idempotency keys, because they are not stored in order.
type Reader struct {
	inplace.Reader
	keys *keyindex.Set
	// key and blocks are reused by every lookup.
	key    []byte
	blocks block.Cursor
}

// NewReader implements [layout.Layout].
func (f *File) NewReader() layout.Reader {
	return &Reader{DB: f.DB.Bolt, Optional: codec.FinishedBucket, keys: f.keys}
}

// Get implements [layout.Reader].
func (r *Reader) Get(b codec.Bucket, key string) layout.Value {
	if r.Bucket(b) == nil {
		return layout.Value{}
	}
	r.key = append(r.key[:0], key...)
	r.blocks.Reset(r.Bucket(b), uint32(b))
	value := r.blocks.Get(r.key)
	r.Read += r.blocks.TakeBytesRead()
	return valueAt(&r.blocks, value)
}

func valueAt(c *block.Cursor, stored []byte) layout.Value {
	if stored == nil || !c.Chunked() {
		return layout.Value{Bytes: stored}
	}
	reference := block.ParseReference(stored)
	return layout.Value{Bytes: stored, LargeSize: reference.Size(), Hash: reference.Hash}
}

// Load implements [layout.Reader].
func (r *Reader) Load(large layout.Value, from, to int64) []byte {
	r.Read += int(to - from)
	return block.ParseReference(large.Bytes).LoadPart(r.Root().Bucket([]byte(block.ChunksName)), uint64(from), uint64(to))
}

// FindKey implements [layout.Reader].
func (r *Reader) FindKey(oldest uint64, tuple []byte) []byte {
	return r.keys.Find(r.Idem, oldest, tuple)
}

// KeysOf visits one entity's KeyRecords in one key generation. It returns false if the visitor has stopped the
// iteration.
func (r *Reader) KeysOf(generation uint64, name []byte, visit func(record []byte) bool) bool {
	x := r.keys.Index(generation)
	return x == nil || x.KeysOf(r.Idem(), name, visit)
}

// ReadOutcomes visits the idempotency keys, with their outcomes, in the nth block of a key generation.
func (r *Reader) ReadOutcomes(generation uint64, n uint32, visit keyindex.Visitor) {
	r.keys.Index(generation).ReadBlock(r.Idem(), n, visit)
}

// Cursor implements [layout.Reader].
func (r *Reader) Cursor(b codec.Bucket, _ uint64, _ string) layout.Cursor {
	if b == codec.IdemBucket || r.Bucket(b) == nil {
		return nil
	}
	c := &cursor{reader: r}
	if b == codec.MetaBucket {
		c.blocks.Reset(r.Root().Bucket([]byte(statsName)), statsSeed)
	} else {
		c.blocks.Reset(r.Bucket(b), uint32(b))
	}
	return c
}

type cursor struct {
	reader *Reader
	blocks block.Cursor
	value  []byte
}

func (c *cursor) Seek(from, _ string) []byte { return c.moved(c.blocks.Seek([]byte(from))) }
func (c *cursor) Next() []byte               { return c.moved(c.blocks.Next()) }
func (c *cursor) Value() layout.Value        { return valueAt(&c.blocks, c.value) }

func (c *cursor) moved(key, value []byte) []byte {
	c.value = value
	c.reader.Read += c.blocks.TakeBytesRead()
	return key
}
