package shardfile

import (
	"bytes"
	"math"
	"slices"

	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"

	"writ/internal/base/fault"
	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/keyindex"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

// Batch is the input of one write to the file: the changes, and the headers that describe the shard after
// them.
type Batch struct {
	Level  *memtable.Level
	Header *recordv1.ShardMeta
	// Generations holds the headers of all live key generations.
	Generations map[uint64]*recordv1.Generation
	// Stats holds the changes to the stats bucket. It may be nil.
	Stats *btree.Map[string, *memtable.Item]
	// MaxDirty limits the total size in bytes of the pages that one transaction changes. A larger batch takes
	// several transactions (savepoint.go). A transaction needs about twice MaxDirty in memory.
	MaxDirty int64

	// The remaining fields are used only when a compaction or a split writes its new files (package
	// filecopy).

	// Replaced, if not nil, is called for each stored key-value pair that is overwritten or deleted. Setting
	// it also makes the write leave less free space in each page. Only file copies set it, and they write
	// their keys in ascending order, so they need no space for inserts.
	Replaced func(b codec.Bucket, key, value []byte)
	// Final, if not nil, is called after the data is written, and may still change Header. Setting it also
	// makes the write store the headers of all key generations, including unchanged ones.
	Final func(keys *keyindex.Set)
	// NoSync skips the sync. The file is not durable until a later write has synced it.
	NoSync bool
}

// writer changes a file, in one transaction or in several.
type writer struct {
	*Batch
	file *File // the state of the file after the write

	tx     *bolt.Tx
	root   *boltcheck.Bucket
	chunks *block.ChunkWriter // nil if the format has no chunks
	// created is true during the transaction that turns an empty file into a packed one.
	created bool
	// saved is a read transaction that is open while a write spans several transactions, and nil otherwise. It
	// keeps the old pages from being reused, so that an interrupted write can be undone (savepoint.go).
	saved *bolt.Tx
}

// Write stores a batch atomically, syncs it, and returns the file's new state.
func (f *File) Write(b *Batch) (*File, error) {
	w := f.newWriter(b)
	next := w.file
	next.format, next.expired, next.written = b.Header.Format, b.Header.ExpiredGeneration, 0
	if f.staysPlain(b) {
		return w.runPlain()
	}
	next.packed, next.empty = true, false
	steps := []func() error{w.writeBuckets, w.writeKeys, w.dropGenerations, w.writeHeader}
	if !f.packed {
		steps = slices.Insert(steps, 0, w.beginPacked)
	}
	return w.run(steps...)
}

// WriteHeader replaces the header of a file that no reader uses yet.
func (f *File) WriteHeader(header *recordv1.ShardMeta) error {
	w := f.newWriter(&Batch{Header: header})
	return Guard(f.path, func() error {
		_, err := w.run(w.writeHeader)
		return err
	})
}

func (f *File) newWriter(b *Batch) *writer {
	f.views.drain()
	next := *f
	next.views = &viewPool{}
	return &writer{Batch: b, file: &next}
}

// run begins a transaction, runs the steps, and commits.
func (w *writer) run(steps ...func() error) (*File, error) {
	db := w.file.db
	db.NoFreelistSync, db.NoSync = !w.file.packed, w.NoSync
	if err := w.begin(); err != nil {
		return nil, err
	}
	committed := false
	defer func() {
		_ = w.tx.Rollback() // returns ErrTxClosed after a commit
		w.releaseSavepoint(committed)
	}()
	for _, step := range append(steps, w.dropSavepoint, w.commit) {
		if err := step(); err != nil {
			return nil, err
		}
	}
	committed = true
	return w.file, nil
}

func (w *writer) begin() error {
	tx, err := w.file.db.Begin(true)
	if err != nil {
		return err
	}
	w.tx, w.root, w.created = tx, boltcheck.Root(tx), false
	if w.file.sweeps() {
		w.chunks = block.NewChunkWriter(w.root)
	}
	return nil
}

func (w *writer) commit() error {
	w.file.garbage = w.file.garbage || w.chunks.Discarded()
	size := w.tx.Size()
	if err := w.tx.Commit(); err != nil {
		return err
	}
	stats := w.tx.Stats()
	w.file.written += stats.GetPageAlloc()
	w.file.rewritten = min(w.file.rewritten+stats.GetPageAlloc(), size)
	return nil
}

// bucket returns a writable top-level bucket, and creates it if necessary.
func (w *writer) bucket(b codec.Bucket) (*boltcheck.Bucket, error) {
	return w.root.Writable([]byte(codec.BucketNames[b]))
}

func (w *writer) writeHeader() error { return putHeader(w.root, w.Header) }

// beginPacked turns an empty file into a packed one.
func (w *writer) beginPacked() error {
	w.created = true
	for _, b := range codec.Buckets {
		to, err := w.bucket(b)
		if err == nil && b != codec.IdemBucket {
			err = block.Create(to, uint32(b))
		}
		if err != nil {
			return err
		}
	}
	to, err := w.root.Writable([]byte(statsName))
	if err == nil {
		err = block.Create(to, statsSeed)
	}
	if err != nil {
		return err
	}
	return putSummed(w.root, []byte(packedKey), &recordv1.Note{})
}

// writeBuckets writes the batch's changes to a packed file, except for the idempotency keys (see writeKeys).
func (w *writer) writeBuckets() error {
	blocks := block.Writer{MaxDirty: w.maxDirty()}
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		if w.Replaced != nil {
			blocks.Replaced = func(key, value []byte) { w.Replaced(b, key, value) }
		}
		if err := w.inSteps(b, func(to *boltcheck.Bucket, change *block.Changes) (bool, error) {
			if w.Replaced != nil {
				to.SetFill(ascendingFill)
			}
			blocks.Chunks = w.chunks
			return blocks.Write(to, uint32(b), w.created, change)
		}); err != nil {
			return err
		}
	}
	if w.Stats == nil || w.Stats.Len() == 0 {
		return nil
	}
	to, err := w.root.Writable([]byte(statsName))
	if change := w.Stats.Iter(); err == nil && change.First() {
		_, err = (&block.Writer{MaxDirty: math.MaxInt64}).Write(to, statsSeed, w.created, &change)
	}
	return err
}

// inSteps passes the changes of one bucket to the function "write". As long as that function reports that
// changes are left, inSteps commits the transaction and calls the function again.
func (w *writer) inSteps(b codec.Bucket, write func(*boltcheck.Bucket, *block.Changes) (more bool, _ error)) error {
	change := w.Level.Sorted(b).Iter()
	for more := change.First(); more; {
		to, err := w.bucket(b)
		if err == nil {
			more, err = write(to, &change)
		}
		if err == nil && more {
			err = w.commitStep()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeKeys appends the new idempotency keys, and updates the headers of their generations.
func (w *writer) writeKeys() error {
	idem, err := w.bucket(codec.IdemBucket)
	if err != nil {
		return err
	}
	keys, changed, err := w.file.keys.Write(idem, w.Level, w.Header.ExpiredGeneration)
	if err != nil {
		return err
	}
	w.file.keys = keys
	if w.Final != nil {
		w.Final(keys)
		changed = keys.All()
	}
	for _, x := range changed {
		header := x.Header(w.Generations[x.Generation].GetAcceptedLast())
		if err := putSummed(w.root, generationKey(x.Generation), header); err != nil {
			return err
		}
	}
	return nil
}

// dropGenerations deletes the headers of the expired key generations. It also deletes their buckets, except in
// file formats in which Sweep does that later.
func (w *writer) dropGenerations() error {
	names := expiredGenerations(w.root, w.Header.ExpiredGeneration)
	if len(names) == 0 {
		return nil
	}
	if err := fault.Point(fault.Expiry); err != nil {
		return err
	}
	idem, err := w.bucket(codec.IdemBucket)
	if err != nil {
		return err
	}
	meta, err := w.bucket(codec.MetaBucket)
	for i := 0; i < len(names) && err == nil; i++ {
		if err = meta.Delete(generationKey(codec.ReadNumber(string(names[i])))); err == nil && !w.file.sweeps() {
			err = idem.DeleteBucket(names[i])
		}
	}
	w.file.garbage = w.file.sweeps()
	return err
}

// expiredGenerations returns the bucket names of the key generations up to and including the given number.
func expiredGenerations(root *boltcheck.Bucket, expired uint64) (names [][]byte) {
	c, limit := bucketIn(root, codec.IdemBucket).Cursor(), codec.AppendNumber(nil, expired)
	for name, _ := c.First(); name != nil && bytes.Compare(name, limit) <= 0; name, _ = c.Next() {
		names = append(names, name)
	}
	return names
}
