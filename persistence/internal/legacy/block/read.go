package block

import (
	"bytes"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

// Cursor iterates over the key-value pairs that are packed into the blocks of a bucket. It works like a bbolt
// cursor on an ordinary bucket. A key that it returns is valid until the cursor moves again.
type Cursor struct {
	blocks boltcheck.Cursor
	seed   uint32
	bound  []byte
	block  reader
	read   int
}

// Reset points the cursor at another bucket, and keeps the cursor's buffer. The seed must be the one with
// which the bucket's checksums were computed.
func (c *Cursor) Reset(in *boltcheck.Bucket, seed uint32) { c.blocks, c.seed = in.Cursor(), seed }

// Chunked reports whether the last value that the cursor returned is stored separately, in chunks. If so, the
// returned bytes are an encoded [Reference] to those chunks.
func (c *Cursor) Chunked() bool { return c.block.chunked }

// TakeBytesRead returns the size of the blocks that the cursor has verified since the last call.
func (c *Cursor) TakeBytesRead() (n int) {
	n, c.read = c.read, 0
	return n
}

// find opens the block whose range contains a key.
func (c *Cursor) find(key []byte) {
	bound, stored := c.blocks.Seek(key)
	if bound != nil && bytes.Equal(bound, key) {
		bound, stored = c.blocks.Next()
	}
	codec.Must(c.block.open(c.seed, bound, stored))
	if bytes.Compare(c.block.key, key) > 0 || bytes.Compare(key, bound) >= 0 {
		panic(ErrMissing)
	}
	c.bound, c.read = bound, c.read+len(stored)
}

// follow opens the next block, and checks that it begins where the current one ends.
func (c *Cursor) follow(bound, stored []byte) {
	codec.Must(c.block.open(c.seed, bound, stored))
	if !bytes.Equal(c.block.key, c.bound) {
		panic(ErrMissing)
	}
	c.bound, c.read = bound, c.read+len(stored)
}

// step moves to the next pair of the open block.
func (c *Cursor) step() bool {
	ok := c.block.next()
	codec.Must(c.block.err)
	return ok
}

// Get returns the value of a key, or nil. It reads exactly one block.
func (c *Cursor) Get(key []byte) []byte {
	for c.find(key); c.step(); {
		if order := bytes.Compare(c.block.key, key); order == 0 {
			return c.block.value
		} else if order > 0 {
			break
		}
	}
	return nil
}

// First moves to the first pair. The key is nil if the bucket is empty.
func (c *Cursor) First() (key, value []byte) { return c.Seek(nil) }

// Seek moves to the first pair at or after a key. The key is nil if there is none.
func (c *Cursor) Seek(from []byte) (key, value []byte) {
	if string(from) >= lastBound {
		return nil, nil
	}
	c.find(from)
	for key, value = c.Next(); key != nil && bytes.Compare(key, from) < 0; {
		key, value = c.Next()
	}
	return key, value
}

// Next moves to the next pair. The key is nil after the last pair.
func (c *Cursor) Next() (key, value []byte) {
	for !c.step() {
		if string(c.bound) == lastBound {
			return nil, nil
		}
		c.follow(c.blocks.Next())
	}
	return c.block.key, c.block.value
}
