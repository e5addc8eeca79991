package persistence

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"
)

// In a packed file, the bucket of a key generation holds parts that are written once and
// never changed: blocks of outcomes, and the runs that index them (runs.go). The key of a part
// is its type and two numbers.
const (
	filterPart       = 'd' // run, segment
	secondFilterPart = 'e' // run, segment
	fencesPart       = 'h' // run, 0
	outcomePart      = 'o' // 0, block
	segmentPart      = 'r' // run, segment

	partKeySize = 1 + 4 + 4
	// outcomeBlock is the size of a block of outcomes before compression, which is what
	// removes repeated names of kinds and messages. A replay decompresses one block.
	outcomeBlock = 16 << 10
)

func partKey(part byte, run, n uint32) []byte {
	key := append(make([]byte, 0, partKeySize), part)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(key, run), n)
}

// partSeed keeps the checksums of generations apart.
func partSeed(generation uint64) uint32 { return uint32(generation)<<8 | uint32(idemBucket) }

// parts reads the bucket of one generation. It panics on damage.
type parts struct {
	bucket *bolt.Bucket
	seed   uint32
}

func partsOf(idem *bolt.Bucket, generation uint64) parts {
	bucket := idem.Bucket(appendNumber(nil, generation))
	if bucket == nil {
		panic(errNoBlock)
	}
	return parts{bucket, partSeed(generation)}
}

func (p parts) get(part byte, run, n uint32) []byte {
	key := partKey(part, run, n)
	body, err := unseal(p.seed, key, p.bucket.Get(key))
	must(err)
	return body
}

// outcomes visits the keys of one block.
func (p parts) outcomes(block uint32, visit outcomeVisitor) {
	must(readOutcomes(p.get(outcomePart, 0, block), visit))
}

// outcomeVisitor is given an idempotency key's tuple, which it must not keep, and its
// KeyRecord. It returns false to stop.
type outcomeVisitor func(tuple, record []byte) bool

// readOutcomes decodes a block. Each key is an entity's encoded name and a KeyRecord, each
// preceded by its size. The record has the rest of the tuple.
func readOutcomes(compressed []byte, visit outcomeVisitor) error {
	b, err := s2.Decode(nil, compressed)
	if err != nil {
		return err
	}
	var tuple []byte
	for len(b) > 0 {
		var both [2][]byte
		for i := range both {
			size, n := binary.Uvarint(b)
			if n <= 0 || size > uint64(len(b)-n) {
				return errBadBlock
			}
			both[i], b = b[n:][:size], b[n:][size:]
		}
		key := bytesField(both[1], 1)
		tuple = appendPart(appendPart(append(tuple[:0], both[0]...), bytesField(key, 1)), bytesField(key, 2))
		if !visit(tuple, both[1]) {
			break
		}
	}
	return nil
}

// outcomeWriter appends keys to one generation.
type outcomeWriter struct {
	parts
	index *keyIndex
	// entries are those of the new run, in no order.
	entries           []runEntry
	block, compressed []byte
}

func (w *outcomeWriter) add(tuple []byte, it *item) error {
	w.entries = append(w.entries, runEntry{keyHash(tuple), w.index.blocks})
	w.index.keys++
	w.index.hash += it.hash
	w.block = appendPart(appendPart(w.block, tuple[:nameSize(tuple)]), it.value)
	if len(w.block) < outcomeBlock {
		return nil
	}
	return w.endBlock()
}

func (w *outcomeWriter) endBlock() error {
	if len(w.block) == 0 {
		return nil
	}
	w.compressed = s2.Encode(w.compressed[:cap(w.compressed)], w.block)
	key := partKey(outcomePart, 0, w.index.blocks)
	w.index.blocks++
	w.block = w.block[:0]
	return w.put(key, w.compressed)
}

func (p parts) put(key, body []byte) error {
	return putSealed(p.bucket, p.seed, key, append(make([]byte, crcSize, crcSize+len(body)), body...))
}

// deleteRun removes all parts of a run.
func (p parts) deleteRun(id uint32) error {
	var keys [][]byte // first: a cursor does not survive deletions
	c := p.bucket.Cursor()
	for _, part := range []byte{filterPart, secondFilterPart, fencesPart, segmentPart} {
		first := partKey(part, id, 0)
		for key, _ := c.Seek(first); bytes.HasPrefix(key, first[:5]); key, _ = c.Next() {
			keys = append(keys, key)
		}
	}
	for _, key := range keys {
		if err := p.bucket.Delete(key); err != nil {
			return err
		}
	}
	return nil
}

// nameSize is the size of the entity's name with which a tuple begins.
func nameSize(tuple []byte) (size int) {
	for range 3 {
		part, n := binary.Uvarint(tuple[size:])
		size += n + int(part)
	}
	return size
}
