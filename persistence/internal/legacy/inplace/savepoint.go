package inplace

import (
	"errors"
	"io"
	"math"
	"sync"

	"writ/internal/base/format/former"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	recordv1 "writ/proto/writ/record/v1"
)

// bbolt holds all pages that a transaction changes in memory until the commit. These pages also contain the
// neighbors of the changed keys, so they can be many times larger than the batch. A write therefore commits
// whenever it reaches Batch.MaxDirty, and continues in a new transaction.
//
// Such a write is still atomic. Its first transaction stores a savepoint, which describes the file before the
// write, and its last transaction deletes the savepoint. In between, a read transaction keeps the old pages
// from being reused. If a crash interrupts the write, the next open returns to the savepoint, and the log is
// replayed as after any other crash. Readers never see a partial write, because they find every changed key
// in memory, in the level that is being flushed.
const (
	// savepointKey is the key of the savepoint in the meta bucket.
	savepointKey  = "savepoint"
	savepointSeed = 1<<7 + 3
)

var errUnfinished = errors.New("a write to the shard file has failed and is unfinished")

// savepointLock is held during a write that spans several transactions. Such a write keeps a savepoint, which
// describes the file before the write. All File values for the same open file share the lock.
type savepointLock struct {
	sync.Mutex
	failed bool // the write has failed, so the savepoint stays until the file is opened again
}

// DirtyLimit returns how many bytes of pages one transaction may change. At that size, the writer commits and
// begins another transaction.
func (w *Writer) DirtyLimit() int64 {
	// Use a single transaction if the file might outgrow its memory map. A write in several transactions
	// keeps a read transaction open for its savepoint, and remapping would wait for that forever. The map can
	// be too small only on 32-bit systems, or if a plain file has grown by many GiB since it was opened.
	if w.MaxDirty == 0 || 2*(w.tx.Size()+w.Level.Bytes()) > int64(w.File.DB.MapSize) {
		return math.MaxInt64
	}
	return w.MaxDirty
}

// commitStep commits a part of the batch, and begins the next transaction.
func (w *Writer) commitStep() error {
	if w.saved == nil {
		if err := w.putSavepoint(); err != nil {
			return err
		}
	}
	if err := w.commit(); err != nil {
		return err
	}
	return w.begin()
}

func (w *Writer) putSavepoint() error {
	before, err := boltcheck.Open(w.File.DB.Raw, w.tx.Size())
	if err != nil {
		return err
	}
	meta, err := w.Bucket(codec.MetaBucket)
	if err != nil {
		return err
	}
	if w.saved, err = w.File.DB.Bolt.Begin(false); err != nil {
		return err
	}
	w.File.savepoint.Lock()
	// Until the write ends, store a format number in the header that is high enough for savepoints. A binary
	// that does not know savepoints then refuses the file as too new, instead of serving the partial content
	// or discarding the file as corrupt.
	return errors.Join(
		block.PutSummed(meta, savepointSeed, []byte(savepointKey), before.Savepoint()),
		layout.PutHeader(w.Root, &recordv1.ShardMeta{Format: max(former.Chunks, w.Header.Format)}))
}

// dropSavepoint deletes the savepoint, if there is one, in the write's last transaction.
func (w *Writer) dropSavepoint() error {
	if w.saved == nil {
		return nil
	}
	meta, err := w.Bucket(codec.MetaBucket)
	if err != nil {
		return err
	}
	return meta.Delete([]byte(savepointKey))
}

// releaseSavepoint ends the read transaction that has kept the file's old pages intact during this write.
// Later writes can then reuse those pages. That is safe even if this write has failed, because the file is
// then not written again.
func (w *Writer) releaseSavepoint(committed bool) {
	if w.saved != nil {
		_ = w.saved.Rollback() // fails only if the transaction has ended
		w.File.savepoint.failed = !committed
		w.File.savepoint.Unlock()
	}
}

// Snapshot implements [layout.Layout]. It waits for the end of a write that spans several transactions.
func (f File) Snapshot() (*layout.Snapshot, error) {
	f.savepoint.Lock()
	defer f.savepoint.Unlock()
	if f.savepoint.failed {
		return nil, errUnfinished
	}
	tx, err := f.DB.Bolt.Begin(false)
	if err != nil {
		return nil, err
	}
	return &layout.Snapshot{Tx: tx, EndTx: func() {}, Close: func() { _ = tx.Rollback() }}, nil // it cannot fail
}

// OpenPages opens a file so that its pages can be checked. If an unfinished write has left a savepoint in the
// file, the result shows the file as it was before that write, and "rewound" is true.
func OpenPages(f io.ReaderAt, length int64) (pages *boltcheck.File, rewound bool, err error) {
	if pages, err = boltcheck.Open(f, length); err != nil {
		return nil, false, err
	}
	stored := BucketIn(pages.Root(), codec.MetaBucket).Get([]byte(savepointKey))
	if stored == nil {
		return pages, false, nil
	}
	savepoint, err := block.Verify(savepointSeed, []byte(savepointKey), stored)
	if err != nil {
		return nil, false, err
	}
	return pages, true, pages.Rewind(savepoint)
}
