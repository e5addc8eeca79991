package keyindex

import (
	"bytes"
	"encoding/binary"

	"github.com/klauspost/compress/s2"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/wire"
)

// Each key generation has its own bbolt bucket. The values in that bucket are called parts, and never change
// once they are written. A part is either a block of command outcomes, or a piece of a run, the sorted index
// that finds an idempotency key's block (runs.go).
//
// A part's bbolt key consists of one of the type bytes below and two numbers. The comment beside each type
// says what its two numbers are.
const (
	filterPart       = 'd' // run, segment
	secondFilterPart = 'e' // run, segment
	fencesPart       = 'h' // run, 0
	outcomePart      = 'o' // 0, block
	segmentPart      = 'r' // run, segment

	partKeySize = 1 + 4 + 4
	// outcomeBlock is the size of a block of outcomes before compression. A larger block compresses better,
	// because the names of kinds and messages repeat. But the store must decompress a whole block to replay
	// one outcome.
	outcomeBlock = 16 << 10
)

func partKey(part byte, run, n uint32) []byte {
	key := append(make([]byte, 0, partKeySize), part)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(key, run), n)
}

// partSeed returns the seed for the checksums of the values (parts) in a key generation's bucket. It depends
// on the generation, so that a value from another generation fails the check.
func partSeed(generation uint64) uint32 { return uint32(generation)<<8 | uint32(codec.IdemBucket) }

// parts reads and writes the checksummed values in the bbolt bucket of one key generation.
type parts struct {
	bucket *boltcheck.Bucket
	seed   uint32
}

func partsOf(idem *boltcheck.Bucket, generation uint64) parts {
	bucket := idem.Bucket(codec.AppendNumber(nil, generation))
	if bucket == nil {
		panic(block.ErrMissing)
	}
	return parts{bucket, partSeed(generation)}
}

func (p parts) get(part byte, run, n uint32) []byte {
	key := partKey(part, run, n)
	body, err := block.Verify(p.seed, key, p.bucket.Get(key))
	codec.Must(err)
	return body
}

func (p parts) put(key, body []byte) error { return block.PutSummed(p.bucket, p.seed, key, body) }

// outcomes visits the keys in block n.
func (p parts) outcomes(n uint32, visit Visitor) {
	codec.Must(readOutcomes(p.get(outcomePart, 0, n), visit))
}

// Visitor is called for one idempotency key at a time, and returns false to stop. The tuple is the encoded
// entity name, command type and key, and must not be kept. The record is the key's encoded KeyRecord.
type Visitor func(tuple, record []byte) bool

// readOutcomes decodes a block of outcomes, and calls visit for each idempotency key in it. The block holds
// two values for each key, each preceded by its size: the entity's encoded name, and a KeyRecord, which
// contains the command type, the key and the outcome.
func readOutcomes(compressed []byte, visit Visitor) error {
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
				return block.ErrMalformed
			}
			both[i], b = b[n:][:size], b[n:][size:]
		}
		key := wire.BytesField(both[1], 1)
		tuple = append(tuple[:0], both[0]...)
		tuple = codec.AppendPart(codec.AppendPart(tuple, wire.BytesField(key, 1)), wire.BytesField(key, 2))
		if !visit(tuple, both[1]) {
			break
		}
	}
	return nil
}

// outcomeWriter appends keys to one generation.
type outcomeWriter struct {
	parts
	index *Index
	// entries collects the entries of the new run, unsorted.
	entries           []runEntry
	block, compressed []byte
}

func (w *outcomeWriter) add(tuple []byte, it *memtable.Item) error {
	w.entries = append(w.entries, runEntry{KeyHash(tuple), w.index.Blocks})
	w.index.Keys++
	w.index.Hash += it.Hash
	w.block = codec.AppendPart(codec.AppendPart(w.block, tuple[:codec.NameSize(tuple)]), it.Value)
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
	key := partKey(outcomePart, 0, w.index.Blocks)
	w.index.Blocks++
	w.block = w.block[:0]
	return w.put(key, w.compressed)
}

// deleteRun removes all parts of a run.
func (p parts) deleteRun(id uint32) error {
	c := p.bucket.Cursor()
	for _, part := range []byte{filterPart, secondFilterPart, fencesPart, segmentPart} {
		first := partKey(part, id, 0)
		for key, _ := c.Seek(first); bytes.HasPrefix(key, first[:5]); key, _ = c.Next() {
			if err := p.bucket.Delete(key); err != nil {
				return err
			}
		}
	}
	return nil
}
