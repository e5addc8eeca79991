package keyindex

import (
	"bytes"
	"slices"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

// Index describes the idempotency keys of one key generation in a packed shard file. It is immutable once a
// reader can see it. The parameter "idem" of its methods is the file's top-level bucket for idempotency keys.
type Index struct {
	Generation uint64
	Keys, Hash uint64
	// Blocks is the number of blocks of outcomes.
	Blocks uint32
	runs   []*run // oldest first
	// replacedRuns lists the ids of the runs (sorted key indexes) that a merge has replaced. Those runs stay
	// in the file for one more flush, because readers use the previous Index until this Index is published,
	// and may need them.
	replacedRuns []uint32
}

// Header returns the key generation's header as it is stored in a packed file. The argument is the latest
// time at which one of the generation's keys was accepted.
func (x *Index) Header(acceptedLast int64) *recordv1.Generation {
	header := &recordv1.Generation{
		Keys: x.Keys, Hash: x.Hash, AcceptedLast: acceptedLast, Blocks: x.Blocks, Merged: x.replacedRuns,
	}
	for _, r := range x.runs {
		header.Runs = append(header.Runs, r.id)
	}
	return header
}

// ReadBlock visits the idempotency keys in block n, one of the blocks that store the generation's keys with
// their outcomes.
func (x *Index) ReadBlock(idem *boltcheck.Bucket, n uint32, visit Visitor) {
	partsOf(idem, x.Generation).outcomes(n, visit)
}

// StoredBlocks returns the blocks with numbers in the range [from, to). Each block holds idempotency keys
// with their outcomes. The results are slices of bbolt's memory map.
func (x *Index) StoredBlocks(idem *boltcheck.Bucket, from, to uint32) (blocks [][]byte) {
	c, end := partsOf(idem, x.Generation).bucket.Cursor(), partKey(outcomePart, 0, to)
	c.Ahead = 1 // prefetch nothing, because the caller evicts these pages
	for key, b := c.Seek(partKey(outcomePart, 0, from)); key != nil && bytes.Compare(key, end) < 0; key, b = c.Next() {
		blocks = append(blocks, b)
	}
	return blocks
}

// KeysOf visits the KeyRecords of the entity with the given encoded name, newest block first. It
// returns false if the visitor has stopped the iteration.
func (x *Index) KeysOf(idem *boltcheck.Bucket, name []byte, visit func(record []byte) bool) bool {
	first, p, more := entityHash(name), partsOf(idem, x.Generation), true
	last := first | (1<<32 - 1)
	for _, r := range slices.Backward(x.runs) {
		var blocks []uint32
		for n := r.firstSegment(first); n < len(r.fences) && r.fences[n] <= last; n++ {
			blocks = segment(p.get(segmentPart, r.id, uint32(n))).blocks(blocks, first, last)
		}
		slices.Sort(blocks)
		for _, block := range slices.Backward(slices.Compact(blocks)) {
			p.outcomes(block, func(tuple, record []byte) bool {
				more = !bytes.HasPrefix(tuple, name) || visit(record)
				return more
			})
			if !more {
				return false
			}
		}
	}
	return true
}

// write appends this generation's unflushed idempotency keys, which the memtable.Level holds, to the file. It
// then adds a run that indexes them. If there are no new keys, it merges x.runs[from:] instead.
func (x *Index) write(idem *boltcheck.Bucket, level *memtable.Level, from int) (err error) {
	prefix := codec.AppendNumber(nil, x.Generation)
	w := outcomeWriter{seed: partSeed(x.Generation), index: x}
	if x.Blocks > 0 && idem.Bucket(prefix) == nil {
		panic(block.ErrMissing)
	}
	if w.bucket, err = idem.Writable(prefix); err != nil {
		return err
	}
	w.bucket.SetFill(1)
	for _, id := range x.replacedRuns {
		if err := w.deleteRun(id); err != nil {
			return err
		}
	}
	x.replacedRuns = nil
	var tuple []byte
	level.Sorted(codec.IdemBucket).Ascend(string(prefix), func(key string, it *memtable.Item) bool {
		if key[:codec.NumberSize] != string(prefix) {
			return false
		}
		tuple = append(tuple[:0], key[codec.NumberSize:]...)
		err = w.add(tuple, it)
		return err == nil
	})
	if err == nil {
		err = w.endBlock()
	}
	if len(w.entries) > 0 {
		from = growing().from(x.runs, len(w.entries))
	}
	if err == nil && (len(w.entries) > 0 || from < len(x.runs)) {
		err = x.addRun(w.parts, w.entries, from)
	}
	return err
}
