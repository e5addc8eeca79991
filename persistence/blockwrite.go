package persistence

import (
	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"
)

// blockBuilder collects pairs in ascending order.
type blockBuilder struct{ low, last, pairs []byte }

func (b *blockBuilder) begin(low []byte) {
	b.low, b.last, b.pairs = append(b.low[:0], low...), append(b.last[:0], low...), b.pairs[:0]
}

func (b *blockBuilder) add(key, value []byte) {
	b.pairs = appendPair(b.pairs, b.last, key, value)
	b.last = append(b.last[:0], key...)
}

// blockWriter changes a bucket of blocks.
type blockWriter struct {
	to   *bolt.Bucket
	seed uint32
	// replaced is called for each stored pair that is overwritten or deleted. May be nil.
	replaced func(key, value []byte)

	merged, part blockBuilder
	key, low     []byte
}

// create gives an empty bucket its last block.
func (w *blockWriter) create() error { return w.put(&blockBuilder{}, []byte(lastBound)) }

// write merges changes into the blocks that hold their keys.
func (w *blockWriter) write(changes *btree.Map[string, *item]) error {
	from := blockCursor{blocks: w.to.Cursor(), seed: w.seed}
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
				break // a large value is not rewritten for its small neighbor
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

// merge takes in the open block and the changes within its range. It reports whether changes
// are left.
func (w *blockWriter) merge(from *blockCursor, change *btree.MapIter[string, *item], more bool) bool {
	stored := from.step()
	for ; more && change.Key() < string(from.bound); more = change.Next() {
		key := change.Key()
		for ; stored && string(from.block.key) < key; stored = from.step() {
			w.merged.add(from.block.key, from.block.value)
		}
		if stored && string(from.block.key) == key {
			if w.replaced != nil {
				w.replaced(from.block.key, from.block.value)
			}
			stored = from.step()
		}
		if value := change.Value().value; value != nil {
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
func (w *blockWriter) split(bound []byte) error {
	size := len(w.merged.pairs)
	if size <= maxBlock {
		return w.put(&w.merged, bound)
	}
	even := size / ((size + maxBlock - 1) / maxBlock)
	part := &w.part
	part.begin(w.merged.low)
	for r := (blockReader{key: append(w.key[:0], w.merged.low...), rest: w.merged.pairs}); r.next(); {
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

func (w *blockWriter) put(b *blockBuilder, bound []byte) error {
	w.low = appendPair(w.low[:0], bound, b.low, nil)
	value := make([]byte, crcSize, crcSize+len(w.low)+len(b.pairs)) // bbolt keeps it until the commit
	return putSealed(w.to, w.seed, bound, append(append(value, w.low...), b.pairs...))
}
