// Package memtable holds the writes that were applied to a shard and are not yet in its file.
package memtable

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tidwall/btree"

	"writ/persistence/internal/codec"
)

// Item is the value of one key in a [Level]. It must not change once its level is shared with a reader or with
// the goroutine that flushes it.
type Item struct {
	Value []byte // nil if the key is deleted
	Hash  uint64 // hash of the pair; 0 if the key is deleted
	// Fresh is true if the key exists only in this level, not in an older one or in the file. If such a key
	// is deleted, the flush has nothing to write for it. That saves much work, because most outbox events are
	// acknowledged, and so deleted, before they are flushed.
	Fresh bool
	epoch uint32 // the memtable's epoch when the item was stored
}

// Level holds the writes of one flush interval, for all buckets. A store writes to its active level
// while the flusher writes the previous, frozen level to the file.
type Level struct {
	// TableGaps holds ranges of the tables bucket that contain no entry, either in this level or in any older data.
	TableGaps Gaps
	// Replaced holds, for each bucket, the size of the keys and values in older data that this level overwrites or
	// deletes.
	Replaced [codec.BucketCount + 1]int64

	memtables   [codec.BucketCount + 1]memtable // indexed by bucket
	generations []uint64
	bytes       int64
	slabs       slabs
	lookups     atomic.Pointer[lookups] // nil until the first call of Remember
}

// itemOverhead is the approximate memory that an item needs in addition to its key and value.
const itemOverhead = 112

// SizeOf estimates the memory that an item needs in a level.
func SizeOf(key string, it *Item) int64 { return int64(len(key)+len(it.Value)) + itemOverhead }

// NewLevel returns an empty level.
func NewLevel() *Level {
	l := &Level{}
	for _, b := range codec.Buckets {
		l.memtables[b].tree, l.memtables[b].usesHashIndex = btree.NewMap[string, *Item](0), !transient(b)
	}
	return l
}

// Bytes estimates the memory that the level uses. A nil level uses none.
func (l *Level) Bytes() int64 {
	if l == nil {
		return 0
	}
	return l.bytes + l.TableGaps.Bytes()
}

// Generations returns the numbers of the key generations in which this level holds idempotency keys. A nil
// level has none.
func (l *Level) Generations() []uint64 {
	if l == nil {
		return nil
	}
	return l.generations
}

// Set stores an item under a key, and returns the item that it replaces, or nil.
func (l *Level) Set(b codec.Bucket, key string, it *Item) *Item {
	old := l.memtables[b].set(key, it)
	l.bytes += int64(len(it.Value))
	if old != nil {
		l.bytes -= freed(b, old.Value)
	}
	if old == nil || !transient(b) {
		l.bytes += int64(len(key)) + itemOverhead
	}
	if b == codec.IdemBucket && !slices.Contains(l.generations, codec.ReadNumber(key)) {
		l.generations = append(l.generations, codec.ReadNumber(key))
	}
	return old
}

// Put is like Set, but first copies the key and value into the level's large shared buffers (see slabs). It
// always copies the key. It keeps the caller's value if that is larger than MaxInSlab, or is an outbox event,
// because most of those are deleted before the flush.
func (l *Level) Put(b codec.Bucket, key string, it Item) (stored, old *Item) {
	it.epoch = l.memtables[b].epoch
	if transient(b) {
		key, stored = strings.Clone(key), new(it)
	} else {
		key, it.Value = l.slabs.key(key), l.slabs.value(it.Value)
		stored = l.slabs.item(it)
	}
	return stored, l.Set(b, key, stored)
}

// transient reports whether most of a bucket's keys are deleted before they are flushed to the file.
func transient(b codec.Bucket) bool { return b == codec.OutboxBucket }

// freed returns how many bytes of memory are freed when a level drops a value. It returns 0 for a value that
// was copied into one of the level's shared buffers (slabs), because those live as long as the level.
func freed(b codec.Bucket, value []byte) int64 {
	if transient(b) || len(value) > MaxInSlab {
		return int64(len(value))
	}
	return 0
}

// Get returns the item under a key. The level may be nil.
func (l *Level) Get(b codec.Bucket, key string) (*Item, bool) {
	if l == nil {
		return nil, false
	}
	it := l.memtables[b].get(key)
	return it, it != nil
}

// Sorted returns the pairs of a bucket in key order. The result is valid until the next write.
func (l *Level) Sorted(b codec.Bucket) *btree.Map[string, *Item] { return l.memtables[b].sorted() }

// Change gives a new value to an item that Get has returned. It normally modifies the item in place, which
// saves a second lookup. If a snapshot may share the item, it stores a new item instead.
func (l *Level) Change(b codec.Bucket, key string, it *Item, value []byte, hash uint64) {
	if it.epoch != l.memtables[b].epoch {
		l.Put(b, key, Item{Value: value, Hash: hash, Fresh: it.Fresh})
		return
	}
	if !transient(b) {
		value = l.slabs.value(value)
	}
	l.bytes += int64(len(value)) - freed(b, it.Value)
	it.Value, it.Hash = value, hash
}

// Forget removes a key that exists only in this level (see Item.Fresh), so that the flush has nothing to
// write for it.
func (l *Level) Forget(b codec.Bucket, key string) {
	if !transient(b) {
		key = l.slabs.key(key)
	}
	old := l.memtables[b].set(key, nil)
	if old == nil {
		return
	}
	l.bytes -= freed(b, old.Value)
	if transient(b) {
		l.bytes -= int64(len(key)) + itemOverhead
	} else {
		l.bytes += int64(len(key)) + itemOverhead // the memtable records the removal as one more write
	}
}

// Snapshot returns a read-only, copy-on-write copy of the level. Nothing else may use the level during the
// call.
//
// The given buckets are sorted in the level itself before it is copied, so that later snapshots need not sort
// the same writes again. Any other bucket is sorted again in each snapshot that reads it.
func (l *Level) Snapshot(sorted ...codec.Bucket) *Level {
	for _, b := range sorted {
		l.Sorted(b)
	}
	return l.snapshot(codec.Buckets[:]...)
}

// SnapshotTables is a cheaper Snapshot for a reader that uses only the tables bucket.
func (l *Level) SnapshotTables() *Level {
	l.Sorted(codec.TablesBucket)
	return l.snapshot(codec.TablesBucket)
}

func (l *Level) snapshot(buckets ...codec.Bucket) *Level {
	c := &Level{generations: slices.Clip(l.generations)}
	for _, b := range buckets {
		l.memtables[b].copyTo(&c.memtables[b])
		if b == codec.TablesBucket {
			c.TableGaps = l.TableGaps.Copy()
		}
	}
	return c
}
