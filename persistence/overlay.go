package persistence

import (
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"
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
	// filter is a Bloom filter of the keys, except those of the outbox, which come and go. Most
	// lookups miss, and a large tree takes many cache misses to say so. nil: ask the tree.
	filter []byte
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
		l.bytes -= int64(len(old.value))
		return old
	}
	l.bytes += int64(len(key)) + itemOverhead
	switch {
	case b == outboxBucket:
	case l.filter != nil:
		levelProbe(b, key).set(l.filter)
	case l.trees[b].Len() >= levelFilterFrom:
		l.buildFilter()
	}
	return nil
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
	if l.filter != nil && b != outboxBucket {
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
	l.bytes += int64(len(value) - len(it.value))
	it.value, it.hash = value, hash
}

// forget removes a fresh key without a trace.
func (l *level) forget(b bucket, key string) {
	if old, ok := l.trees[b].Delete(key); ok {
		l.bytes -= int64(len(key)+len(old.value)) + itemOverhead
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

// origin says where a lookup ended.
type origin uint8

const (
	absent origin = iota
	inActive
	inFrozen
	inFile
)

// found is the result of a lookup.
type found struct {
	value  []byte // nil: nowhere, or deleted
	origin origin
	item   *item // in a level
}

func (f found) exists() bool { return f.value != nil }

// view is the store's content at one moment: two levels over the file. Its
// methods panic when the file cannot be read (bbolt itself does when a page is
// damaged), so all use of a view happens inside guard. Values are valid until
// close.
type view struct {
	active, frozen *level
	file           *shardFile
	tx             *bolt.Tx
	buckets        [bucketCount + 1]*bolt.Bucket
	key            []byte                       // used again for every lookup in the file
	blocks         [bucketCount + 1]blockCursor // as well
}

// close ends the read transaction, if one was needed.
func (v *view) close() {
	if v.tx != nil {
		_ = v.tx.Rollback() // fails only if the transaction has ended
		v.tx = nil
		for b, in := range v.buckets {
			if in != nil {
				v.buckets[b], v.blocks[b].blocks = nil, nil
			}
		}
	}
}

// open begins the read transaction. It pins the file's pages until close.
func (v *view) open() {
	if v.tx != nil {
		return
	}
	tx, err := v.file.db.Begin(false)
	if err != nil {
		panic(err)
	}
	v.tx = tx
}

// bucket is a bucket of the file.
func (v *view) bucket(b bucket) *bolt.Bucket {
	if v.buckets[b] == nil {
		v.open()
		v.buckets[b] = v.tx.Bucket([]byte(bucketNames[b]))
	}
	return v.buckets[b]
}

// get looks a key up, newest level first.
func (v *view) get(b bucket, key string) found {
	if it, ok := v.active.get(b, key); ok {
		return found{it.value, inActive, it}
	}
	if it, ok := v.frozen.get(b, key); ok {
		return found{it.value, inFrozen, it}
	}
	if value := v.fromFile(b, key); value != nil {
		return found{value, inFile, nil}
	}
	return found{}
}

func (v *view) fromFile(b bucket, key string) []byte {
	v.key = append(v.key[:0], key...)
	switch {
	case v.file.empty:
		return nil
	case !v.file.packed:
		return v.plainValue(b, v.key)
	}
	c := &v.blocks[b]
	if c.blocks == nil {
		c.blocks, c.seed = v.bucket(b).Cursor(), uint32(b)
	}
	return c.get(v.key)
}
