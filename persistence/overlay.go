package persistence

import (
	"slices"

	"github.com/tidwall/btree"
)

// item is a value in memory. Once a level is shared with a reader or the flusher,
// its items do not change.
type item struct {
	value []byte // nil: the key is deleted
	hash  uint64 // of the pair; 0 if deleted
	// fresh: the levels below do not hold the key, so that deleting it leaves
	// nothing to write. Most rows are confirmed before they reach the file.
	fresh bool
}

// level is what was applied since some point: the active level takes changes,
// the frozen one, below it, is being written to the file.
type level struct {
	memtables [bucketCount + 1]memtable // by number of the bucket
	// generations are those of its idempotency keys.
	generations []uint64
	bytes       int64
	records     int
	logged      int  // bytes of the entries
	shared      bool // a snapshot uses the same items
	slabs       slabs
}

// itemOverhead is about what an item costs in memory beside key and value.
const itemOverhead = 112

func newLevel() *level {
	l := &level{}
	for _, b := range buckets {
		l.memtables[b].tree, l.memtables[b].hashed = btree.NewMap[string, *item](0), !transient(b)
	}
	return l
}

// set puts an item under a key, and returns the one that was there, or nil.
func (l *level) set(b bucket, key string, it *item) *item {
	old := l.memtables[b].set(key, it)
	l.bytes += int64(len(it.value))
	if old != nil {
		l.bytes -= freed(b, old.value)
	}
	if old == nil || !transient(b) {
		l.bytes += int64(len(key)) + itemOverhead
	}
	return old
}

// put stores a pair as set does, but first copies it into the slabs unless it is transient.
func (l *level) put(b bucket, key string, it item) (stored, old *item) {
	if transient(b) {
		stored = new(it)
	} else {
		key, it.value = l.slabs.key(key), l.slabs.value(it.value)
		stored = l.slabs.item(it)
	}
	return stored, l.set(b, key, stored)
}

// transient reports that most pairs of a bucket are deleted before the flush.
func transient(b bucket) bool { return b == outboxBucket }

// freed is the memory that a level gets back when it drops a value.
func freed(b bucket, value []byte) int64 {
	if transient(b) || len(value) > maxInSlab {
		return int64(len(value))
	}
	return 0
}

// get finds the item under a key. l may be nil.
func (l *level) get(b bucket, key string) (*item, bool) {
	if l == nil {
		return nil, false
	}
	it := l.memtables[b].get(key)
	return it, it != nil
}

// sorted returns the pairs of a bucket in key order.
func (l *level) sorted(b bucket) *btree.Map[string, *item] { return l.memtables[b].sorted() }

func (l *level) addGeneration(n uint64) {
	if !slices.Contains(l.generations, n) {
		l.generations = append(l.generations, n)
	}
}

// change gives an item of this level, found before, a new value. Where nobody
// shares the item this saves the search.
func (l *level) change(b bucket, key string, it *item, value []byte, hash uint64) {
	if l.shared {
		l.set(b, key, &item{value: value, hash: hash, fresh: it.fresh})
		return
	}
	if !transient(b) {
		value = l.slabs.value(value)
	}
	l.bytes += int64(len(value)) - freed(b, it.value)
	it.value, it.hash = value, hash
}

// forget removes a fresh key, so that the flush has nothing to write for it.
func (l *level) forget(b bucket, key string) {
	old := l.memtables[b].set(key, nil)
	if old == nil {
		return
	}
	l.bytes -= freed(b, old.value)
	if transient(b) {
		l.bytes -= int64(len(key)) + itemOverhead
	} else {
		l.bytes += int64(len(key)) + itemOverhead // a removal is one more write
	}
}

// snapshot is a copy on write. The caller must keep writers out.
func (l *level) snapshot() *level {
	c := &level{generations: slices.Clip(l.generations)}
	l.shared = true
	for _, b := range buckets {
		l.memtables[b].copyTo(&c.memtables[b])
	}
	return c
}
