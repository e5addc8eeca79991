// Package block stores the sorted key-value pairs of a bbolt bucket in small, checksummed blocks. It exists
// because bbolt has no checksums on data pages, and spends 16 bytes and a whole key on each pair.
//
// A block is one bbolt value. It holds all pairs whose keys lie in a range low ≤ key < bound, and is
// stored with the bound as its bbolt key. Each block's range begins where the previous one ends. A block
// that passes its checksum therefore also proves which keys do not exist, and a lost block leaves a gap
// that readers notice.
//
// A block consists of a CRC-32C, the start of its range (encoded as a pair without a value), and the pairs.
// Each key is encoded as its difference from the previous key, and the first as its difference from the bound:
//
//	shared prefix, shared suffix, size of the rest, size of the value (uvarints), rest, value
//
// Neighboring keys differ in a few bytes of one id, so a lane or an applied mark takes about a dozen bytes.
// Large values are stored outside of their blocks (chunks.go).
//
// Like bbolt, the readers of this package panic if the file is corrupt. Callers must recover.
package block

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"writ/persistence/internal/boltcheck"
)

const (
	// maxBlock is the size limit of a block with more than one key-value pair. It lets four blocks fit into a
	// page. bbolt does not split a page that has four values or fewer, so larger blocks would need overflow
	// pages.
	maxBlock = 768
	// minBlock is the size below which a changed block is joined with the next one.
	minBlock = maxBlock / 4
	// lastBound is the exclusive upper bound of the keys in a bucket's last block, which always exists. Every
	// real key sorts before it, because a key begins with the length of its tenant name, and these bytes
	// would encode a length above codec.MaxKeySize.
	lastBound = "\xff\xff\xff\xff"
	crcSize   = 4
)

var (
	// ErrMissing reports that a block that must exist was not found.
	ErrMissing = errors.New("a block is missing")
	// ErrMalformed reports that a block passed its checksum but cannot be decoded.
	ErrMalformed = errors.New("a block cannot be decoded")

	errChecksum = errors.New("a block does not match its checksum")
)

//nolint:gochecknoglobals // a constant
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum computes the CRC of a value and its key. The seed identifies the bucket, so that a value
// in the wrong place fails the check.
func checksum(seed uint32, key, body []byte) uint32 {
	return crc32.Update(crc32.Update(seed, castagnoli, key), castagnoli, body)
}

// PutSummed stores the concatenation of the parts under a key, preceded by a checksum.
func PutSummed(to *boltcheck.Bucket, seed uint32, key []byte, parts ...[]byte) error {
	size := crcSize
	for _, part := range parts {
		size += len(part)
	}
	value := make([]byte, crcSize, size) // bbolt keeps it until the commit
	for _, part := range parts {
		value = append(value, part...)
	}
	binary.LittleEndian.PutUint32(value, checksum(seed, key, value[crcSize:]))
	return to.Put(key, value)
}

// Verify checks a value that PutSummed has stored, and returns it without the checksum.
func Verify(seed uint32, key, value []byte) ([]byte, error) {
	switch {
	case value == nil:
		return nil, ErrMissing
	case len(value) < crcSize || binary.LittleEndian.Uint32(value) != checksum(seed, key, value[crcSize:]):
		return nil, errChecksum
	}
	return value[crcSize:], nil
}

// appendPair appends a pair, encoding its key as the difference from the previous key.
func appendPair(to, previous, key, value []byte, chunked bool) []byte {
	prefix, suffix := commonPrefix(previous, key), 0
	limit := min(len(previous), len(key)) - prefix
	for suffix < limit && previous[len(previous)-1-suffix] == key[len(key)-1-suffix] {
		suffix++
	}
	rest := key[prefix : len(key)-suffix]
	size := uint64(len(value))
	if chunked {
		size += referenceFlag
	}
	for _, n := range [...]uint64{uint64(prefix), uint64(suffix), uint64(len(rest)), size} {
		to = binary.AppendUvarint(to, n)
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

// reader iterates over the key-value pairs of one block. Each call of next overwrites the bytes of its key
// field.
type reader struct {
	key, value []byte
	chunked    bool // value is an encoded Reference
	rest       []byte
	err        error
}

// open verifies a block and prepares to read it. Until the first call of next, r.key is the lower end of the
// block's key range.
func (r *reader) open(seed uint32, bound, stored []byte) error {
	r.rest, r.err = Verify(seed, bound, stored)
	if r.err != nil {
		return r.err
	}
	r.key = append(r.key[:0], bound...)
	if !r.next() {
		r.err = ErrMalformed
	}
	return r.err
}

// next moves to the next pair. It returns false at the end of the block, or on an error, which it stores in
// r.err.
func (r *reader) next() bool {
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
		if n <= 0 || v >= 2*referenceFlag {
			r.err = ErrMalformed
			return false
		}
		sizes[i], b = v, b[n:]
	}
	r.chunked = sizes[3] >= referenceFlag
	sizes[3] %= referenceFlag
	if sizes[0]+sizes[1] > uint64(len(r.key)) || sizes[2]+sizes[3] > uint64(len(b)) {
		r.err = ErrMalformed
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
