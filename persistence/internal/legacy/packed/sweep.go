package packed

import (
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/inplace"
)

// From format 5 on, a write does not delete expired keys and old values, but leaves them in the file as
// garbage. Sweep deletes them later, in small steps. Deleting is slow, because bbolt reads every page that it
// frees, and these pages are rarely cached.
const (
	// sweepParts is the number of bbolt key-value pairs that one Sweep deletes from an expired key
	// generation. Deleting a pair costs at most one page read. Most pairs hold a block of command outcomes,
	// of up to 16 KiB.
	sweepParts = 300
	// minSweepChunks is the number of chunks (pieces of large values) that one Sweep deletes, unless the
	// caller asks for more.
	minSweepChunks = 1024
)

// Sweep deletes a limited amount of garbage (expired idempotency keys and obsolete values) in one
// transaction, and returns the file's new state. Readers see the same data afterwards. After a write, pass
// the size of the written changes as levelBytes, so that old values are deleted at least as fast as new ones
// arrive.
func (f *File) Sweep(levelBytes int64) (layout.Layout, error) {
	w := f.newWriter(&layout.Batch{})
	err := w.Run(func() error {
		moreKeys, err := w.sweepGenerations()
		if err != nil {
			return err
		}
		// Large values are stored in chunks. Delete enough obsolete chunks to hold twice the bytes that were
		// just written. The factor of two allows for a value whose last chunk is almost empty: a value that
		// is slightly larger than two chunks takes three.
		moreChunks, err := block.Sweep(w.Root, uint64(max(minSweepChunks, 2*levelBytes/block.ChunkSize)))
		w.file.garbage = moreKeys || moreChunks
		return err
	})
	w.file.Written = f.Written
	return w.file, err
}

// sweepGenerations deletes the oldest expired key generation, or a part of it. It reports whether there is
// more to delete.
func (w *writer) sweepGenerations() (more bool, err error) {
	names := inplace.ExpiredGenerations(w.Root, w.file.Expired)
	if len(names) == 0 {
		return false, nil
	}
	idem, err := w.Bucket(codec.IdemBucket)
	if err != nil {
		return false, err
	}
	c := idem.Bucket(names[0]).Cursor()
	key, _ := c.First()
	var keys [][]byte
	for ; key != nil && len(keys) < sweepParts; key, _ = c.Next() {
		keys = append(keys, key)
	}
	if key == nil {
		return len(names) > 1, idem.DeleteBucket(names[0])
	}
	parts, err := idem.Writable(names[0])
	for i := 0; i < len(keys) && err == nil; i++ {
		err = parts.Delete(keys[i])
	}
	return true, err
}
