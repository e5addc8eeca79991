package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	bolt "go.etcd.io/bbolt"
)

// In a packed file a bbolt value is a block: all pairs of a bucket whose keys lie in a range
// low ≤ key < bound, stored under the bound. Each block's low is the bound of the block
// before it, so a block that passes its checksum also proves which keys do not exist, and a
// lost block leaves a gap that a reader notices. bbolt has no checksums on data pages.
//
// A block is a CRC-32C, then low as a pair without a value, then the pairs. Each key is
// written as its difference from the key before it, beginning with the bound:
//
//	shared prefix, shared suffix, size of the rest, size of the value (uvarints), rest, value
//
// Neighbors differ in a few bytes of one id, so a lane or a mark takes about a dozen bytes.
const (
	// maxBlock lets four blocks fit into a page: bbolt does not split a page with fewer.
	// Only a block with a single pair is larger.
	maxBlock = 768
	// minBlock is the size below which a changed block joins the next one.
	minBlock = maxBlock / 4
	// lastBound is the bound of a bucket's last block, which always exists. No key is as
	// large: it would begin with the size of a tenant's name of more than maxKeySize.
	lastBound = "\xff\xff\xff\xff"
	crcSize   = 4
)

var (
	errChecksum = errors.New("a block does not match its checksum")
	errNoBlock  = errors.New("a block is missing")
	errBadBlock = errors.New("a block cannot be decoded")
)

//nolint:gochecknoglobals // a constant
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum covers a block's key and, by the seed, its bucket: a block in the wrong place fails.
func checksum(seed uint32, key, body []byte) uint32 {
	return crc32.Update(crc32.Update(seed, castagnoli, key), castagnoli, body)
}

// putSealed stores a value whose first crcSize bytes are left for the checksum.
func putSealed(to *bolt.Bucket, seed uint32, key, value []byte) error {
	binary.LittleEndian.PutUint32(value, checksum(seed, key, value[crcSize:]))
	return to.Put(key, value)
}

// unseal verifies what putSealed has stored, and returns it without the checksum.
func unseal(seed uint32, key, value []byte) ([]byte, error) {
	switch {
	case value == nil:
		return nil, errNoBlock
	case len(value) < crcSize || binary.LittleEndian.Uint32(value) != checksum(seed, key, value[crcSize:]):
		return nil, errChecksum
	}
	return value[crcSize:], nil
}

// must panics as bbolt does on a damaged page. guard turns both into a *Damage.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

// appendPair appends a pair whose key follows before.
func appendPair(to, before, key, value []byte) []byte {
	prefix, suffix := commonPrefix(before, key), 0
	for limit := min(len(before), len(key)) - prefix; suffix < limit && before[len(before)-1-suffix] == key[len(key)-1-suffix]; {
		suffix++
	}
	rest := key[prefix : len(key)-suffix]
	for _, n := range [...]int{prefix, suffix, len(rest), len(value)} {
		to = binary.AppendUvarint(to, uint64(n))
	}
	return append(append(to, rest...), value...)
}

func commonPrefix(a, b []byte) (n int) {
	limit := min(len(a), len(b))
	for n+8 <= limit && binary.LittleEndian.Uint64(a[n:]) == binary.LittleEndian.Uint64(b[n:]) {
		n += 8
	}
	for n < limit && a[n] == b[n] {
		n++
	}
	return n
}

// blockReader walks the pairs of one block. Its key is overwritten by the next step.
type blockReader struct {
	key, value []byte
	rest       []byte
	err        error
}

// open verifies a block. Until the first step, key is the block's low.
func (r *blockReader) open(seed uint32, bound, stored []byte) error {
	r.rest, r.err = unseal(seed, bound, stored)
	if r.err != nil {
		return r.err
	}
	r.key = append(r.key[:0], bound...)
	if !r.next() {
		r.err = errBadBlock
	}
	return r.err
}

// next is false at the end of the block, and if it sets err.
func (r *blockReader) next() bool {
	b := r.rest
	if len(b) == 0 {
		return false
	}
	var sizes [4]uint64
	for i := range sizes {
		if len(b) > 0 && b[0] < 0x80 {
			sizes[i], b = uint64(b[0]), b[1:]
			continue
		}
		v, n := binary.Uvarint(b)
		if n <= 0 || v > bolt.MaxValueSize {
			r.err = errBadBlock
			return false
		}
		sizes[i], b = v, b[n:]
	}
	if sizes[0]+sizes[1] > uint64(len(r.key)) || sizes[2]+sizes[3] > uint64(len(b)) {
		r.err = errBadBlock
		return false
	}
	prefix, suffix, rest, end := int(sizes[0]), int(sizes[1]), int(sizes[2]), int(sizes[2]+sizes[3])
	if prefix+rest+suffix == len(r.key) {
		copy(r.key[prefix:], b[:rest])
	} else {
		r.key = slices.Replace(r.key, prefix, len(r.key)-suffix, b[:rest]...)
	}
	r.value, r.rest = b[rest:end:end], b[end:]
	return true
}

// blockCursor walks the pairs of a bucket of blocks as a bbolt cursor walks plain ones. It
// panics on damage.
type blockCursor struct {
	blocks *bolt.Cursor
	seed   uint32
	bound  []byte
	block  blockReader
}

// find opens the block whose range holds a key.
func (c *blockCursor) find(key []byte) {
	bound, stored := c.blocks.Seek(key)
	if bound != nil && bytes.Equal(bound, key) {
		bound, stored = c.blocks.Next()
	}
	must(c.block.open(c.seed, bound, stored))
	if bytes.Compare(c.block.key, key) > 0 || bytes.Compare(key, bound) >= 0 {
		panic(errNoBlock)
	}
	c.bound = bound
}

// follow opens the block that must come next.
func (c *blockCursor) follow(bound, stored []byte) {
	must(c.block.open(c.seed, bound, stored))
	if !bytes.Equal(c.block.key, c.bound) {
		panic(errNoBlock)
	}
	c.bound = bound
}

// step moves to the next pair of the open block.
func (c *blockCursor) step() bool {
	ok := c.block.next()
	must(c.block.err)
	return ok
}

// get reads one block, whether the key exists or not.
func (c *blockCursor) get(key []byte) []byte {
	for c.find(key); c.step(); {
		if order := bytes.Compare(c.block.key, key); order == 0 {
			return c.block.value
		} else if order > 0 {
			break
		}
	}
	return nil
}

func (c *blockCursor) First() (key, value []byte) { return c.Seek(nil) }

func (c *blockCursor) Seek(from []byte) (key, value []byte) {
	if string(from) >= lastBound {
		return nil, nil
	}
	c.find(from)
	for key, value = c.Next(); key != nil && bytes.Compare(key, from) < 0; {
		key, value = c.Next()
	}
	return key, value
}

func (c *blockCursor) Next() (key, value []byte) {
	for !c.step() {
		if string(c.bound) == lastBound {
			return nil, nil
		}
		c.follow(c.blocks.Next())
	}
	return c.block.key, c.block.value
}
