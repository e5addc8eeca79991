package block

import (
	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/memtable"
)

// builder collects the pairs of a block in ascending order.
type builder struct{ low, last, pairs []byte }

func (b *builder) begin(low []byte) {
	b.low, b.last, b.pairs = append(b.low[:0], low...), append(b.last[:0], low...), b.pairs[:0]
}

func (b *builder) add(key, value []byte) {
	b.pairs = appendPair(b.pairs, b.last, key, value)
	b.last = append(b.last[:0], key...)
}

// Create turns an empty bbolt bucket into a bucket of blocks, by writing its last block.
func Create(in *bolt.Bucket, seed uint32) error {
	return (&Writer{to: in, seed: seed}).put(&builder{}, []byte(lastBound))
}

// Writer changes buckets of blocks. The zero value is ready for use, and reuses its buffers.
type Writer struct {
	// Replaced, if not nil, is called for each stored pair that is overwritten or deleted.
	Replaced func(key, value []byte)

	to           *bolt.Bucket
	seed         uint32
	merged, part builder
	key, low     []byte
}

// Write merges changes into the blocks that contain their keys. An item without a value deletes its key.
func (w *Writer) Write(to *bolt.Bucket, seed uint32, changes *btree.Map[string, *memtable.Item]) error {
	w.to, w.seed = to, seed
	from := Cursor{blocks: to.Cursor(), seed: seed}
	change := changes.Iter()
	var joined [][]byte
	for more := change.First(); more; {
		w.key = append(w.key[:0], change.Key()...)
		from.find(w.key)
		w.merged.begin(from.block.key)
		for joined = joined[:0]; ; {
			more = w.merge(&from, &change, more)
			if len(w.merged.pairs) >= minBlock || string(from.bound) == lastBound {
				break
			}
			bound, stored := from.blocks.Next()
			if len(w.merged.pairs) > 0 && len(stored) > 2*maxBlock {
				break // do not rewrite a large value for the sake of its small neighbor
			}
			joined = append(joined, from.bound)
			from.follow(bound, stored)
		}
		for _, bound := range joined {
			if err := w.to.Delete(bound); err != nil {
				return err
			}
		}
		if err := w.split(from.bound); err != nil {
			return err
		}
	}
	return nil
}

// merge adds the pairs of the open block, and the changes within its range, to w.merged. It reports
// whether changes are left.
func (w *Writer) merge(from *Cursor, change *btree.MapIter[string, *memtable.Item], more bool) bool {
	stored := from.step()
	for ; more && change.Key() < string(from.bound); more = change.Next() {
		key := change.Key()
		for ; stored && string(from.block.key) < key; stored = from.step() {
			w.merged.add(from.block.key, from.block.value)
		}
		if stored && string(from.block.key) == key {
			if w.Replaced != nil {
				w.Replaced(from.block.key, from.block.value)
			}
			stored = from.step()
		}
		if value := change.Value().Value; value != nil {
			w.key = append(w.key[:0], key...)
			w.merged.add(w.key, value)
		}
	}
	for ; stored; stored = from.step() {
		w.merged.add(from.block.key, from.block.value)
	}
	return more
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
		part.add(r.key, r.value)
	}
	return w.put(part, bound)
}

func (w *Writer) put(b *builder, bound []byte) error {
	w.low = appendPair(w.low[:0], bound, b.low, nil)
	return PutSummed(w.to, w.seed, bound, w.low, b.pairs)
}
