package shardfile

import (
	"bytes"
	"slices"

	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"

	"writ/internal/fault"
	"writ/internal/format"
	"writ/persistence/internal/block"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/keyindex"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

// Batch is the input of one write transaction: a level, and the headers that are valid after it.
type Batch struct {
	Level  *memtable.Level
	Header *recordv1.ShardMeta
	// Generations holds the headers of all live key generations.
	Generations map[uint64]*recordv1.Generation
	// Stats holds the changes to the stats bucket. It may be nil.
	Stats *btree.Map[string, *memtable.Item]

	// The remaining fields are for writes to the target of a copy.

	// Replaced, if not nil, is called for each stored pair that is overwritten or deleted. Pages are
	// then filled for keys that arrive in ascending order.
	Replaced func(b codec.Bucket, key, value []byte)
	// Final, if not nil, is called after the pairs are written, and may still change Header. The
	// headers of all generations are then rewritten, not only those of the changed ones.
	Final func(keys *keyindex.Set)
	// NoSync skips the sync. The file is not durable until a later write has synced it.
	NoSync bool
}

// transaction writes one batch.
type transaction struct {
	*Batch
	tx   *bolt.Tx
	file *File // the state of the file after the commit
}

// Write stores a batch in one synced transaction, and returns the file's new state.
func (f *File) Write(b *Batch) (*File, error) {
	f.views.drain()
	next := *f
	next.views = &viewPool{}
	next.packed = f.packed || f.empty && b.Header.Format >= format.Blocks
	next.empty = !next.packed && isEmpty(b.Header)
	f.db.NoFreelistSync, f.db.NoSync = !next.packed, b.NoSync
	tx, err := f.db.Begin(true)
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback() }() // returns ErrTxClosed after a commit
	t := transaction{b, tx, &next}
	steps := []func() error{t.dropGenerations, t.writePlainKeys, t.writePlainBuckets}
	if next.packed {
		steps = []func() error{t.dropGenerations, t.writeBuckets, t.writeKeys}
	}
	if next.packed && !f.packed {
		steps = slices.Insert(steps, 0, t.beginPacked)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if err := putHeader(tx, b.Header); err != nil {
		return nil, err
	}
	if err := tx.Commit(); err != nil {
		return nil, err
	}
	stats := tx.Stats()
	next.written = stats.GetPageAlloc()
	return &next, nil
}

// WriteHeader replaces the header of a file that no reader uses yet.
func (f *File) WriteHeader(header *recordv1.ShardMeta) error {
	f.db.NoFreelistSync = !f.packed
	return Guard(f.path, func() error {
		return f.db.Update(func(tx *bolt.Tx) error { return putHeader(tx, header) })
	})
}

// beginPacked turns an empty file into a packed one.
func (t transaction) beginPacked() error {
	for b, name := range codec.BucketNames {
		to, err := t.tx.CreateBucketIfNotExists([]byte(name))
		if err == nil && codec.Bucket(b) != codec.MetaBucket && codec.Bucket(b) != codec.IdemBucket {
			err = block.Create(to, uint32(b))
		}
		if err != nil {
			return err
		}
	}
	to, err := t.tx.CreateBucket([]byte(statsName))
	if err == nil {
		err = block.Create(to, statsSeed)
	}
	if err != nil {
		return err
	}
	return putSummed(t.tx, []byte(packedKey), &recordv1.Note{})
}

// writeBuckets writes the changes to all buckets of blocks.
func (t transaction) writeBuckets() error {
	var w block.Writer
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		to := bucketIn(t.tx, b)
		if t.Replaced != nil {
			to.FillPercent = ascendingFill
			w.Replaced = func(key, value []byte) { t.Replaced(b, key, value) }
		}
		if err := w.Write(to, uint32(b), t.Level.Sorted(b)); err != nil {
			return err
		}
	}
	if t.Stats == nil {
		return nil
	}
	w.Replaced = nil
	return w.Write(t.tx.Bucket([]byte(statsName)), statsSeed, t.Stats)
}

// writeKeys appends the new idempotency keys, and updates the headers of their generations.
func (t transaction) writeKeys() error {
	keys, changed, err := t.file.keys.Write(bucketIn(t.tx, codec.IdemBucket), t.Level, t.Header.ExpiredGeneration)
	if err != nil {
		return err
	}
	t.file.keys = keys
	if t.Final != nil {
		t.Final(keys)
		changed = keys.All()
	}
	for _, x := range changed {
		header := x.Header(t.Generations[x.Generation].GetAcceptedLast())
		if err := putSummed(t.tx, generationKey(x.Generation), header); err != nil {
			return err
		}
	}
	return nil
}

// dropGenerations deletes the buckets and headers of the expired generations.
func (t transaction) dropGenerations() error {
	idem, meta := bucketIn(t.tx, codec.IdemBucket), bucketIn(t.tx, codec.MetaBucket)
	limit := codec.AppendNumber(nil, t.Header.ExpiredGeneration)
	var names [][]byte // collected first, because a deletion invalidates the cursor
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
		if err := meta.Delete(generationKey(codec.ReadNumber(string(name)))); err != nil {
			return err
		}
	}
	return nil
}
