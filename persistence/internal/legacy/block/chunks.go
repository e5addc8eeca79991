package block

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

// From format 5 on, a large value is not stored in its block. It is cut into chunks, which are appended
// to a bucket of their own under consecutive numbers, and the block holds a reference. No page is then
// much larger than usual, so a small write never rewrites a large neighbor.
//
// When such a value is replaced or deleted, its chunks are only listed in the garbage bucket. [Sweep]
// deletes them later, so the cost of a flush does not depend on the size of the old values.
const (
	// ChunksName and GarbageName name the buckets that hold the chunks of large values and the list of chunks
	// to delete. Each bucket is created when it is first needed.
	ChunksName  = "chunks"
	GarbageName = "garbage"

	// maxInline is the size above which a value is stored in chunks.
	maxInline = 2 << 10
	// ChunkSize is the size of each chunk of a value, except the last. Four chunks fill a page of 4 KiB.
	ChunkSize = 992

	chunkSeed   = 1<<7 + 1
	garbageSeed = 1<<7 + 2
	// referenceFlag is set in a value's stored size if the block holds a Reference instead of the value.
	referenceFlag = 1 << 31
)

// Reference locates a value that is stored in chunks.
type Reference struct {
	first uint64 // number of the first chunk
	size  uint64 // of the value
	// Hash is the hash of the key and the whole value. Overwriting or deleting the value needs this hash, so
	// it is stored here to avoid reading the chunks.
	Hash uint64
}

// ParseReference decodes a value for which Cursor.Chunked is true.
func ParseReference(b []byte) Reference {
	hash := binary.LittleEndian.Uint64(b)
	first, n := binary.Uvarint(b[8:])
	size, m := binary.Uvarint(b[8+max(n, 0):])
	if n <= 0 || m <= 0 || size > bolt.MaxValueSize {
		panic(ErrMalformed)
	}
	return Reference{first, size, hash}
}

func (r Reference) append(to []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.LittleEndian.AppendUint64(to, r.Hash), r.first), r.size)
}

// Size returns the size of the value.
func (r Reference) Size() int64 { return int64(r.size) }

// Chunks returns the number of the value's chunks.
func (r Reference) Chunks() uint64 { return (r.size + ChunkSize - 1) / ChunkSize }

// Load reads the value from the chunks bucket into a new slice.
func (r Reference) Load(chunks *boltcheck.Bucket) []byte { return r.LoadPart(chunks, 0, r.size) }

// LoadPart is like Load, but reads only the bytes between two offsets.
func (r Reference) LoadPart(chunks *boltcheck.Bucket, from, to uint64) []byte {
	if from == to {
		return nil
	}
	first := from / ChunkSize
	from, to = from-first*ChunkSize, to-first*ChunkSize
	value, c := make([]byte, 0, to), chunks.Cursor()
	c.Ahead = to
	key, stored := c.Seek(codec.AppendNumber(make([]byte, 0, codec.NumberSize), r.first+first))
	for n := first; uint64(len(value)) < to; n++ {
		if n > first {
			c.Ahead -= ChunkSize
			key, stored = c.Next()
		}
		body, err := Verify(chunkSeed, key, stored)
		codec.Must(err)
		if binary.BigEndian.Uint64(key) != r.first+n {
			panic(ErrMissing)
		}
		if uint64(len(body)) != min(ChunkSize, r.size-n*ChunkSize) {
			panic(ErrMalformed)
		}
		value = append(value, body...)
	}
	return value[from:to]
}

// ChunkWriter stores and discards chunks within one transaction.
type ChunkWriter struct {
	root            *boltcheck.Bucket
	chunks, garbage *boltcheck.Bucket // opened on first use
	next            uint64            // number of the next chunk
	digest          xxhash.Digest
	key             []byte
}

// NewChunkWriter returns a ChunkWriter for the transaction with the given writable root bucket.
func NewChunkWriter(root *boltcheck.Bucket) *ChunkWriter { return &ChunkWriter{root: root} }

// Discarded reports whether the transaction has added to the garbage bucket. The writer may be nil.
func (w *ChunkWriter) Discarded() bool { return w != nil && w.garbage != nil }

// store writes a pair's value as chunks.
func (w *ChunkWriter) store(b codec.Bucket, key, value []byte) (_ Reference, err error) {
	if w.chunks == nil {
		if w.chunks, err = w.root.Writable([]byte(ChunksName)); err != nil {
			return Reference{}, err
		}
		w.chunks.SetFill(1)
		if last, stored := w.chunks.Last(); last != nil {
			_, err := Verify(chunkSeed, last, stored) // a corrupt chunk number could make us overwrite existing chunks
			codec.Must(err)
			w.next = binary.BigEndian.Uint64(last) + 1
		}
	}
	r := Reference{w.next, uint64(len(value)), codec.PairHash(&w.digest, b, string(key), value)}
	for chunk := range slices.Chunk(value, ChunkSize) {
		w.key = codec.AppendNumber(w.key[:0], w.next)
		w.next++
		if err := PutSummed(w.chunks, chunkSeed, w.key, chunk); err != nil {
			return Reference{}, err
		}
	}
	return r, nil
}

// discard adds an entry for a value's chunks to the garbage bucket, so that Sweep deletes them later. The
// entry's key is the last chunk's number plus 1, and the entry's value is the number of chunks left to
// delete. The key marks the end of the range so that it need not change when Sweep deletes only the first few
// chunks.
func (w *ChunkWriter) discard(r Reference) (err error) {
	if w.garbage == nil {
		if w.garbage, err = w.root.Writable([]byte(GarbageName)); err != nil {
			return err
		}
	}
	w.key = codec.AppendNumber(w.key[:0], r.first+r.Chunks())
	return PutSummed(w.garbage, garbageSeed, w.key, codec.AppendNumber(nil, r.Chunks()))
}

// HasGarbage reports whether a file has chunks that Sweep must delete.
func HasGarbage(root *boltcheck.Bucket) bool {
	key, _ := root.Bucket([]byte(GarbageName)).Last()
	return key != nil
}

// Sweep deletes up to limit discarded chunks, and reports whether more are left.
func Sweep(root *boltcheck.Bucket, limit uint64) (more bool, err error) {
	if !HasGarbage(root) {
		return false, nil
	}
	garbage, err := root.Writable([]byte(GarbageName))
	if err != nil {
		return false, err
	}
	chunks, err := root.Writable([]byte(ChunksName))
	if err != nil {
		return false, err
	}
	chunks.SetFill(1)
	var chunk []byte
	c := garbage.Cursor()
	for key, stored := c.First(); key != nil; key, stored = c.Next() {
		left, err := parseGarbage(key, stored)
		codec.Must(err)
		for ; left > 0 && limit > 0; left, limit = left-1, limit-1 {
			chunk = codec.AppendNumber(chunk[:0], binary.BigEndian.Uint64(key)-left)
			if err := chunks.Delete(chunk); err != nil {
				return false, err
			}
		}
		if left > 0 {
			return true, PutSummed(garbage, garbageSeed, key, codec.AppendNumber(nil, left))
		}
		if err := garbage.Delete(key); err != nil {
			return false, err
		}
	}
	return false, nil
}

// parseGarbage decodes an entry of the garbage bucket, and returns how many of its chunks are left to delete.
func parseGarbage(key, stored []byte) (uint64, error) {
	body, err := Verify(garbageSeed, key, stored)
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(body), nil
}
