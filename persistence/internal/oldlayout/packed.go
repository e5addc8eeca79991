package oldlayout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/s2"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/wire"
)

// These are the further buckets of a packed file.
const (
	statsName   = "stats"   // the counts of entities, which a recount derives
	garbageName = "garbage" // lists the chunks that await their deletion
	chunksName  = "chunks"  // holds the large values in pieces, under consecutive numbers
)

const (
	chunkSize = 992
	// referenceFlag is set in the size of a block's value that only refers to chunks.
	referenceFlag = 1 << 31
	// outcomesPart begins the keys of a generation's outcomes. The other parts only index those.
	outcomesPart = 'o'

	// The seed of a checksum says where a value belongs. That of a block is the number of its bucket.
	chunkSeed     = 1<<7 + 1
	savepointSeed = 1<<7 + 3
)

var (
	errMissing   = errors.New("a block is missing")
	errMalformed = errors.New("a block cannot be decoded")
	errChecksum  = errors.New("a block does not match its checksum")
)

// verify checks a stored value, which begins with the CRC-32C of its key and its body, and returns the body.
func verify(seed uint32, key, stored []byte) ([]byte, error) {
	if len(stored) < crc32.Size {
		return nil, errMalformed
	}
	table, body := crc32.MakeTable(crc32.Castagnoli), stored[crc32.Size:]
	if binary.LittleEndian.Uint32(stored) != crc32.Update(crc32.Update(seed, table, key), table, body) {
		return nil, errChecksum
	}
	return body, nil
}

// readBlock visits the pairs of a block. It holds all pairs of a key range, and is stored under that range's upper bound.
// Each key is encoded as its difference from the previous one:
//
//	shared prefix, shared suffix, size of the rest, size of the value (uvarints), rest, value
//
// The first key follows the bound. It is the range's lower end, and has no value.
func readBlock(b codec.Bucket, bound, stored []byte, chunks *boltcheck.Bucket, visit func(key, value []byte)) error {
	body, err := verify(uint32(b), bound, stored)
	key := bytes.Clone(bound)
	for first := true; len(body) > 0 && err == nil; first = false {
		prefix, suffix, rest, size := cutNumber(&body), cutNumber(&body), cutNumber(&body), cutNumber(&body)
		key = slices.Replace(key, int(prefix), len(key)-int(suffix), cutBytes(&body, rest)...)
		value := cutBytes(&body, size%referenceFlag)
		if size >= referenceFlag {
			value, err = readChunks(chunks, value)
		}
		if err == nil && !first {
			visit(key, value)
		}
	}
	return err
}

// readChunks returns a large value. Its reference consists of the pair's hash, the first chunk's number, and the size.
func readChunks(chunks *boltcheck.Bucket, reference []byte) ([]byte, error) {
	cutBytes(&reference, 8)
	n, size := cutNumber(&reference), cutNumber(&reference)
	var value []byte
	c := chunks.Cursor()
	for key, stored := c.Seek(codec.AppendNumber(nil, n)); key != nil && binary.BigEndian.Uint64(key) == n; key, stored = c.Next() {
		body, err := verify(chunkSeed, key, stored)
		if err != nil {
			return nil, err
		}
		if uint64(len(body)) != min(chunkSize, size-uint64(len(value))) {
			return nil, errMalformed
		}
		value, n = append(value, body...), n+1
		if uint64(len(value)) == size {
			return value, nil
		}
	}
	return nil, errMissing
}

// readOutcomes visits the idempotency keys in one pair of key generation n, in the order in which they were stored. A
// block of outcomes is compressed. It holds two values for each key, each preceded by its size: the entity's encoded
// name, and a KeyRecord.
func readOutcomes(n uint64, part, stored []byte, visit func(tuple, record []byte)) error {
	if len(part) == 0 || part[0] != outcomesPart {
		return nil
	}
	body, err := verify(uint32(n)<<8|uint32(codec.IdemBucket), part, stored)
	if err == nil {
		body, err = s2.Decode(nil, body)
	}
	for err == nil && len(body) > 0 {
		name := cutBytes(&body, cutNumber(&body))
		record := cutBytes(&body, cutNumber(&body))
		key := wire.BytesField(record, 1) // its first two fields are the command type and the key
		visit(codec.AppendPart(codec.AppendPart(name, wire.BytesField(key, 1)), wire.BytesField(key, 2)), record)
	}
	return err
}

// cutNumber removes a uvarint from the start of b.
func cutNumber(b *[]byte) uint64 {
	v, n := binary.Uvarint(*b)
	if n <= 0 {
		panic(errMalformed)
	}
	*b = (*b)[n:]
	return v
}

// cutBytes removes n bytes from the start of b. Appending to the result copies it.
func cutBytes(b *[]byte, n uint64) []byte {
	if n > uint64(len(*b)) {
		panic(errMalformed)
	}
	cut := (*b)[:n:n]
	*b = (*b)[n:]
	return cut
}
