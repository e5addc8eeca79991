package block

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

// Checker verifies all blocks of a shard file, and the chunks into which large values are cut.
type Checker struct {
	chunks *boltcheck.Bucket
	// bounds holds, for each bucket, the upper key bound of the last block that was read. Buckets are
	// identified by their checksum seed.
	bounds map[uint32][]byte
	// unclaimed is a running sum that detects chunks without exactly one owner. Reading a chunk adds the hash
	// of its number. Reading its owner (a Reference or an entry of the garbage bucket) subtracts that hash.
	// The sum must end at 0.
	unclaimed uint64
	digest    xxhash.Digest
}

// NewChecker returns a Checker for the file with the given root bucket.
func NewChecker(root *boltcheck.Bucket) *Checker {
	return &Checker{chunks: root.Bucket([]byte(ChunksName)), bounds: map[uint32][]byte{}}
}

// Block checks the next block of a bucket, and calls the given function for each key and value in it.
// Together, a bucket's blocks must cover the whole key space without a gap, and each must hold only keys of
// its own range.
func (c *Checker) Block(seed uint32, bound, stored []byte, visit func(key, value []byte)) error {
	var r reader
	if err := r.open(seed, bound, stored); err != nil {
		return err
	}
	last := c.bounds[seed]
	if !bytes.Equal(r.key, last) {
		return ErrMissing
	}
	for first := true; r.next(); first = false {
		if order := bytes.Compare(r.key, last); order < 0 || order == 0 && !first || bytes.Compare(r.key, bound) >= 0 {
			return errors.New("keys of a block are out of order")
		}
		last = append(last[:0], r.key...)
		value := r.value
		if r.chunked {
			ref := ParseReference(value)
			value = ref.Load(c.chunks)
			if ref.Hash != codec.PairHash(&c.digest, codec.Bucket(seed), string(r.key), value) {
				return errors.New("the chunks of a value do not match its hash")
			}
			c.claim(ref.first, ref.Chunks())
		}
		visit(r.key, value)
	}
	c.bounds[seed] = append(last[:0], bound...)
	return r.err
}

func (c *Checker) claim(first, count uint64) {
	var key [codec.NumberSize]byte
	for n := range count {
		c.unclaimed -= xxhash.Sum64(codec.AppendNumber(key[:0], first+n))
	}
}

// Chunk checks a pair of the chunks bucket.
func (c *Checker) Chunk(key, stored []byte) error {
	c.unclaimed += xxhash.Sum64(key)
	_, err := Verify(chunkSeed, key, stored)
	return err
}

// Garbage checks a pair of the garbage bucket.
func (c *Checker) Garbage(key, stored []byte) error {
	count, err := parseGarbage(key, stored)
	if err == nil {
		c.claim(binary.BigEndian.Uint64(key)-count, count)
	}
	return err
}

// Complete reports whether [Checker.Block] has checked a bucket up to its last block. The bucket is
// identified by its checksum seed.
func (c *Checker) Complete(seed uint32) bool { return string(c.bounds[seed]) == lastBound }

// Finish returns an error unless every chunk (a piece of a large value) has exactly one owner. The owner is
// either a stored value, or an entry in the list of chunks that are waiting to be deleted.
func (c *Checker) Finish() error {
	if c.unclaimed != 0 {
		return errors.New("the chunks do not match the values that refer to them")
	}
	return nil
}
