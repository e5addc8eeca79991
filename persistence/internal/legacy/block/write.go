package block

import (
	"cmp"

	"github.com/tidwall/btree"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
)

// builder collects the key-value pairs of a block, in ascending key order.
type builder struct{ low, last, pairs []byte }

func (b *builder) begin(low []byte) {
	b.low, b.last, b.pairs = append(b.low[:0], low...), append(b.last[:0], low...), b.pairs[:0]
}

func (b *builder) add(key, value []byte, chunked bool) {
	b.pairs = appendPair(b.pairs, b.last, key, value, chunked)
	b.last = append(b.last[:0], key...)
}

// Create initializes an empty bbolt bucket for storing blocks. It writes one empty block that covers all
// keys.
func Create(in *boltcheck.Bucket, seed uint32) error {
	return (&Writer{to: in, seed: seed}).put(&builder{}, []byte(lastBound))
}

// Changes is an iterator over the changes to a bucket. An item without a value deletes its key.
type Changes = btree.MapIter[string, *memtable.Item]

// Writer changes buckets of blocks. It reuses its buffers between calls.
type Writer struct {
	// Chunks stores large values outside the blocks. If it is nil, all values are stored in their blocks. If
	// it is set, Write's parameter "seed" must be the bucket's codec.Bucket number.
	Chunks *ChunkWriter
	// MaxDirty limits the bytes that a transaction holds in memory. Write stops early when it reaches this
	// limit.
	MaxDirty int64

	to                  *boltcheck.Bucket
	seed                uint32
	from                Cursor
	merged, part        builder
	key, low, reference []byte
}

// Write merges changes into the blocks that contain their keys, beginning with the change at which the
// iterator is positioned. createdInTx must be true if this transaction has called Create for the bucket.
//
// Write returns true if it has stopped at MaxDirty with changes left. It always writes at least one change,
// and leaves the bucket consistent. The caller must write the rest in a new transaction.
func (w *Writer) Write(to *boltcheck.Bucket, seed uint32, createdInTx bool, change *Changes) (more bool, err error) {
	w.to, w.seed = to, seed
	from := &w.from
	from.Reset(to, seed)
	var joined [][]byte
	for more = true; more; {
		if createdInTx { // start from an empty block, because this transaction cannot read Create's block yet
			from.block, from.bound = reader{}, []byte(lastBound)
		} else {
			w.key = append(w.key[:0], change.Key()...)
			from.find(w.key)
		}
		w.merged.begin(from.block.key)
		for joined = joined[:0]; ; {
			if more, err = w.merge(change, more); err != nil {
				return false, err
			}
			// Stop merging unless the merged block is so small that the next block should be joined to it.
			// Never join if there is no next block, or if the transaction is full. In a full transaction,
			// w.merge may have left out changes that sort before the next block's pairs.
			if n := len(w.merged.pairs); n >= minBlock || string(from.bound) == lastBound || n > 0 && more && w.full() {
				break
			}
			bound, stored := from.blocks.Next()
			if len(w.merged.pairs) > 0 && len(stored) > 2*maxBlock {
				break // the next block holds a large value, which is not worth rewriting for a join
			}
			joined = append(joined, from.bound)
			from.follow(bound, stored)
		}
		stop := w.full()
		for _, bound := range joined {
			if err := w.to.Delete(bound); err != nil {
				return false, err
			}
		}
		if err := w.split(from.bound); err != nil || stop {
			return more, err
		}
	}
	return false, nil
}

// full reports whether storing the pairs in w.merged would bring the transaction to its MaxDirty limit.
func (w *Writer) full() bool { return w.to.DirtyBytes()+int64(len(w.merged.pairs)) >= w.MaxDirty }

// merge combines the key-value pairs of the block at the cursor w.from with the changes in that block's key
// range, and appends the result to w.merged. If the transaction reaches MaxDirty, merge stops taking changes,
// but still appends the block's remaining pairs. It reports whether the iterator has changes left.
func (w *Writer) merge(change *Changes, more bool) (_ bool, err error) {
	from, old := &w.from, &w.from.block
	stored := from.step()
	for more && change.Key() < string(from.bound) {
		key := change.Key()
		for ; stored && string(old.key) < key; stored = from.step() {
			err = cmp.Or(err, w.add(old.key, old.value, old.chunked))
		}
		if stored && string(old.key) == key {
			err = cmp.Or(err, w.remove(old))
			stored = from.step()
		}
		if value := change.Value().Value; value != nil {
			w.key = append(w.key[:0], key...)
			err = cmp.Or(err, w.add(w.key, value, false))
		}
		more = change.Next()
		if w.full() {
			break
		}
	}
	for ; stored; stored = from.step() {
		err = cmp.Or(err, w.add(old.key, old.value, old.chunked))
	}
	return more, err
}

// add appends a key-value pair to w.merged. If the value is large and w.Chunks is set, the value is stored
// outside the block, in chunks, and the pair holds only a reference to it.
func (w *Writer) add(key, value []byte, chunked bool) error {
	if w.Chunks != nil && len(value) > maxInline {
		ref, err := w.Chunks.store(codec.Bucket(w.seed), key, value)
		if err != nil {
			return err
		}
		w.reference = ref.append(w.reference[:0])
		value, chunked = w.reference, true
	}
	w.merged.add(key, value, chunked)
	return nil
}

// remove handles a stored pair that is being overwritten or deleted. It lists the value's chunks as garbage if it
// has any.
func (w *Writer) remove(old *reader) error {
	if !old.chunked {
		return nil
	}
	return w.Chunks.discard(ParseReference(old.value))
}

// split stores the merged pairs as blocks of about equal size.
func (w *Writer) split(bound []byte) error {
	size := len(w.merged.pairs)
	if size <= maxBlock {
		return w.put(&w.merged, bound)
	}
	even := size / ((size + maxBlock - 1) / maxBlock)
	part := &w.part
	part.begin(w.merged.low)
	for r := (reader{key: append(w.key[:0], w.merged.low...), rest: w.merged.pairs}); r.next(); {
		if n := len(part.pairs); n >= even || n > 0 && n+len(r.value) > maxBlock {
			shortest := r.key[:commonPrefix(part.last, r.key)+1]
			if err := w.put(part, shortest); err != nil {
				return err
			}
			part.begin(shortest)
		}
		part.add(r.key, r.value, r.chunked)
	}
	return w.put(part, bound)
}

func (w *Writer) put(b *builder, bound []byte) error {
	w.low = appendPair(w.low[:0], bound, b.low, nil, false)
	return PutSummed(w.to, w.seed, bound, w.low, b.pairs)
}
