package plain

import (
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/inplace"
)

// reader is a [layout.Reader].
type reader struct {
	inplace.Reader
	filters *Filters
}

// NewReader implements [layout.Layout].
func (f *File) NewReader() layout.Reader {
	// The buckets of format 3 do not exist until something is written to them.
	return &reader{inplace.Reader{DB: f.DB.Bolt, Optional: codec.TablesBucket}, f.filters}
}

func (r *reader) Get(b codec.Bucket, key string) layout.Value {
	return layout.Value{Bytes: r.Bucket(b).Get([]byte(key))}
}

func (r *reader) FindKey(oldest uint64, tuple []byte) []byte {
	for _, n := range r.filters.candidates(oldest, tuple) {
		if record := r.generation(n).Get(tuple); record != nil {
			return record
		}
	}
	return nil
}

func (r *reader) generation(n uint64) *boltcheck.Bucket {
	return r.Idem().Bucket(codec.AppendNumber(nil, n))
}

// Load is never called, because no value is stored apart from its key.
func (r *reader) Load(large layout.Value, from, to int64) []byte { return large.Bytes[from:to] }

func (r *reader) Cursor(b codec.Bucket, generation uint64, _ string) layout.Cursor {
	if b == codec.MetaBucket {
		return nil // the statistics are counted when the file is opened
	}
	if b == codec.IdemBucket {
		return &cursor{pairs: r.generation(generation).Cursor()}
	}
	return &cursor{pairs: r.Bucket(b).Cursor()}
}

type cursor struct {
	pairs boltcheck.Cursor
	value []byte
}

func (c *cursor) Seek(from, _ string) (key []byte) {
	key, c.value = c.pairs.Seek([]byte(from))
	return key
}

func (c *cursor) Next() (key []byte) {
	key, c.value = c.pairs.Next()
	return key
}

func (c *cursor) Value() layout.Value { return layout.Value{Bytes: c.value} }
