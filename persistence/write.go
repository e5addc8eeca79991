package persistence

import (
	"bytes"
	"slices"

	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"

	"writ/internal/fault"
	"writ/internal/format"
	recordv1 "writ/proto/writ/record/v1"
)

// batch is what one transaction writes: a level and the head it belongs to.
type batch struct {
	level *level
	head  *recordv1.ShardMeta
	// generations are the heads of all live generations.
	generations map[uint64]*recordv1.Generation
	// stats are the changes of the bucket stats.
	stats    *btree.Map[string, *item]
	position position
	// last runs after the pairs are written and before the head is. May be nil.
	last func(*bolt.Tx, *shardFile) error
}

// transaction writes one batch.
type transaction struct {
	*batch
	tx   *bolt.Tx
	file *shardFile // as it will be after the commit
}

// write puts a batch into the file in one fsynced transaction, and returns the file's new state.
func (f *shardFile) write(b *batch) (*shardFile, error) {
	f.views.drain()
	next := *f
	next.misses, next.views = &misses{}, &viewPool{}
	next.packed = f.packed || f.empty && b.head.Format >= format.Blocks
	next.empty = !next.packed && holdsNothing(b.head)
	next.keys = slices.DeleteFunc(slices.Clone(f.keys), func(x *keyIndex) bool { return x.generation <= b.head.ExpiredGeneration })
	f.db.NoFreelistSync = !next.packed
	tx, err := f.db.Begin(true)
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback() }() // ErrTxClosed after a commit
	t := transaction{b, tx, &next}
	steps := []func() error{t.dropGenerations, t.writePlainKeys, t.writePlainBuckets}
	if next.packed {
		steps = []func() error{t.dropGenerations, t.writeKeys, t.writeBuckets}
	}
	if next.packed && !f.packed {
		steps = slices.Insert(steps, 0, t.beginPacked)
	}
	if b.last != nil {
		steps = append(steps, func() error { return b.last(tx, &next) })
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if err := putHead(tx, b.head); err != nil {
		return nil, err
	}
	if err := tx.Commit(); err != nil {
		return nil, err
	}
	stats := tx.Stats()
	next.written = stats.GetPageAlloc()
	return &next, nil
}

// beginPacked turns a file that holds nothing into a packed one.
func (t transaction) beginPacked() error {
	for b, name := range bucketNames {
		to, err := t.tx.CreateBucketIfNotExists([]byte(name))
		if err == nil && b != metaBucket && bucket(b) != idemBucket {
			err = (&blockWriter{to: to, seed: uint32(b)}).create()
		}
		if err != nil {
			return err
		}
	}
	to, err := t.tx.CreateBucket([]byte(statsName))
	if err == nil {
		err = (&blockWriter{to: to, seed: statsSeed}).create()
	}
	if err != nil {
		return err
	}
	return putSummed(t.tx, []byte(packedKey), &recordv1.Note{})
}

func (t transaction) writeBuckets() error {
	var w blockWriter
	for _, b := range buckets {
		if b == idemBucket {
			continue
		}
		w.to, w.seed = t.tx.Bucket([]byte(bucketNames[b])), uint32(b)
		if counted := t.file.tally; counted != nil {
			w.to.FillPercent = ascendingFill
			w.replaced = func(key, value []byte) { counted.remove(b, string(key), value) }
			t.level.sorted(b).Scan(func(key string, it *item) bool {
				counted.add(b, key, it)
				return true
			})
		}
		if err := w.write(t.level.sorted(b)); err != nil {
			return err
		}
	}
	if t.stats == nil {
		return nil
	}
	return (&blockWriter{to: t.tx.Bucket([]byte(statsName)), seed: statsSeed}).write(t.stats)
}

// writeKeys appends the new idempotency keys to their generations, and merges runs.
func (t transaction) writeKeys() error {
	for _, n := range t.level.generations {
		if i, ok := findIndex(t.file.keys, n); !ok && n > t.head.ExpiredGeneration {
			t.file.keys = slices.Insert(t.file.keys, i, &keyIndex{generation: n})
		}
	}
	mayFinish := len(t.level.generations) > 0 // one generation per flush
	for i, x := range t.file.keys {
		grows := slices.Contains(t.level.generations, x.generation)
		from := len(x.runs)
		if !grows && mayFinish {
			from = finished().from(x.runs, 0)
			mayFinish = from == len(x.runs)
		}
		if !grows && from == len(x.runs) && len(x.merged) == 0 {
			continue
		}
		next := *x
		t.file.keys[i] = &next
		if err := t.writeGeneration(&next, from); err != nil {
			return err
		}
	}
	return nil
}

// writeGeneration brings one generation up to date. Without new keys, it merges the runs from a
// position on.
func (t transaction) writeGeneration(x *keyIndex, from int) (err error) {
	prefix := appendNumber(nil, x.generation)
	w := outcomeWriter{parts: parts{seed: partSeed(x.generation)}, index: x}
	if w.bucket, err = t.tx.Bucket([]byte(bucketNames[idemBucket])).CreateBucketIfNotExists(prefix); err != nil {
		return err
	}
	w.bucket.FillPercent = 1
	for _, id := range x.merged {
		if err := w.deleteRun(id); err != nil {
			return err
		}
	}
	x.merged = nil
	var tuple []byte
	t.level.sorted(idemBucket).Ascend(string(prefix), func(key string, it *item) bool {
		if key[:numberSize] != string(prefix) {
			return false
		}
		tuple = append(tuple[:0], key[numberSize:]...)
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
	if err != nil {
		return err
	}
	return putSummed(t.tx, generationKey(x.generation), x.head(t.generations[x.generation].GetAcceptedLast()))
}

// dropGenerations deletes the buckets and heads of the expired generations.
func (t transaction) dropGenerations() error {
	idem, meta := t.tx.Bucket([]byte(bucketNames[idemBucket])), t.tx.Bucket([]byte(bucketNames[metaBucket]))
	limit := appendNumber(nil, t.head.ExpiredGeneration)
	var names [][]byte // first: a cursor does not survive deletions
	c := idem.Cursor()
	for key, _ := c.First(); key != nil && bytes.Compare(key, limit) <= 0; key, _ = c.Next() {
		names = append(names, bytes.Clone(key))
	}
	if len(names) > 0 {
		if err := fault.Point(fault.Expiry); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := idem.DeleteBucket(name); err != nil {
			return err
		}
		if err := meta.Delete(generationKey(number(string(name)))); err != nil {
			return err
		}
	}
	return nil
}
