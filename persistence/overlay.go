package persistence

import (
	"slices"

	"github.com/cespare/xxhash/v2"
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
	trees [bucketCount + 1]*btree.Map[string, *item] // by number of the bucket
	// generations are those of its idempotency keys.
	generations []uint64
	bytes       int64
	records     int
	logged      int  // bytes of the entries
	shared      bool // a snapshot uses the same items
	// filter is a Bloom filter of the keys, except transient ones. Most
	// lookups miss, and a large tree takes many cache misses to say so. nil: ask the tree.
	filter []byte
	slabs  slabs
}

// itemOverhead is about what an item costs in memory beside key and value.
const itemOverhead = 96

// A level gets its filter when one of its trees has levelFilterFrom items. With more than
// 100,000 keys the filter saves less and less, but stays correct.
const (
	levelFilterFrom  = 2048
	levelFilterBytes = 128 << 10
)

func newLevel() *level {
	l := &level{}
	for _, b := range buckets {
		l.trees[b] = btree.NewMap[string, *item](0)
	}
	return l
}

// set puts an item under a key, and returns the one that was there, or nil.
func (l *level) set(b bucket, key string, it *item) *item {
	old, replaced := l.trees[b].Set(key, it)
	l.bytes += int64(len(it.value))
	if replaced {
		l.bytes -= freed(b, old.value)
		return old
	}
	l.bytes += int64(len(key)) + itemOverhead
	switch {
	case transient(b):
	case l.filter != nil:
		levelProbe(b, key).set(l.filter)
	case l.trees[b].Len() >= levelFilterFrom:
		l.buildFilter()
	}
	return nil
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

func levelProbe(b bucket, key string) probe { return probeOf(xxhash.Sum64String(key) + uint64(b)) }

func (l *level) buildFilter() {
	l.filter = make([]byte, levelFilterBytes)
	l.bytes += levelFilterBytes
	for _, b := range buckets {
		l.trees[b].Scan(func(key string, _ *item) bool {
			levelProbe(b, key).set(l.filter)
			return true
		})
	}
}

// get finds the item under a key. l may be nil.
func (l *level) get(b bucket, key string) (*item, bool) {
	if l == nil {
		return nil, false
	}
	if l.filter != nil && !transient(b) {
		if p := levelProbe(b, key); !p.isSet(p.lineIn(l.filter)) {
			return nil, false
		}
	}
	return l.trees[b].Get(key)
}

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
	if old, ok := l.trees[b].Delete(key); ok {
		l.bytes -= freed(b, old.value)
		if transient(b) {
			l.bytes -= int64(len(key)) + itemOverhead
		}
	}
}

// snapshot is a copy on write. The caller must keep writers out.
func (l *level) snapshot() *level {
	c := &level{generations: slices.Clip(l.generations)}
	l.shared = true
	for _, b := range buckets {
		c.trees[b] = l.trees[b].Copy()
	}
	return c
}
