package shardfile

import (
	"writ/internal/base/format"
	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

// Formats 1 to 3 use the plain layout: each key and value is stored directly in bbolt, without a checksum. An
// idempotency key is stored under its entity name, command type and key. A store keeps writing this layout as
// long as its cluster can be rolled back to a version that needs it. Afterwards a compaction rewrites the
// file in checksummed blocks.

// staysPlain reports whether a batch is written in the plain layout. Without a compaction, only an empty file
// becomes a packed one.
func (f *File) staysPlain(b *Batch) bool {
	return !f.packed && (!f.empty || b.Header.Format < format.Blocks)
}

// runPlain stores the writer's batch in a plain file, and returns the file's new state.
func (w *writer) runPlain() (*File, error) {
	w.file.empty = isEmpty(w.Header)
	return w.run(w.writePlainBuckets, w.writePlainKeys, w.dropGenerations, w.writeHeader)
}

func (w *writer) writePlainBuckets() error {
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		if err := w.writePlain(b, func(to *boltcheck.Bucket, key string, value []byte) error {
			if b == codec.OutboxBucket {
				to.SetFill(ascendingFill)
			}
			if value == nil {
				return to.Delete([]byte(key))
			}
			return to.Put([]byte(key), value)
		}); err != nil {
			return err
		}
	}
	return nil
}

// writePlain calls put for each change to a bucket, in as many transactions as necessary.
func (w *writer) writePlain(b codec.Bucket, put func(to *boltcheck.Bucket, key string, value []byte) error) error {
	limit := w.maxDirty()
	return w.inSteps(b, func(to *boltcheck.Bucket, change *block.Changes) (bool, error) {
		for {
			if err := put(to, change.Key(), change.Value().Value); err != nil {
				return false, err
			}
			if more := change.Next(); !more || to.DirtyBytes() >= limit {
				return more, nil
			}
		}
	})
}

// writePlainKeys writes the new idempotency keys, and the headers of their generations.
func (w *writer) writePlainKeys() error {
	var parent, to *boltcheck.Bucket // this transaction's IdemBucket, and its sub-bucket for one key generation
	current := ""
	return w.writePlain(codec.IdemBucket, func(idem *boltcheck.Bucket, key string, value []byte) (err error) {
		generation, n := key[:codec.NumberSize], codec.ReadNumber(key)
		if n <= w.Header.ExpiredGeneration {
			return nil // the key has expired before its flush
		}
		if generation != current || idem != parent {
			current, parent = generation, idem
			if err = putSummed(w.root, generationKey(n), w.Generations[n]); err == nil {
				to, err = idem.Writable([]byte(generation))
			}
			if err != nil {
				return err
			}
		}
		return to.Put([]byte(key[codec.NumberSize:]), value)
	})
}

// plainValue looks a key up in a plain file.
func (v *View) plainValue(b codec.Bucket, key []byte) []byte {
	if b == codec.IdemBucket {
		return v.idem().Bucket(key[:codec.NumberSize]).Get(key[codec.NumberSize:])
	}
	return v.bucket(b).Get(key)
}

// Before format 5, and in a plain file of any format, a write deletes expired keys and old values itself.

// leavesGarbage reports whether writes to a file of the given layout and format leave that work to Sweep instead.
func leavesGarbage(packed bool, f uint32) bool { return packed && f >= format.Chunks }

// sweeps reports whether writes to the file leave expired keys and old values for Sweep to delete.
func (f *File) sweeps() bool { return leavesGarbage(f.packed, f.format) }

// PrepareExpiry loads into the page cache the key generations that the next write will delete: those up to
// and including the given number. The caller thus waits for the disk before the write begins, and not during
// it. PrepareExpiry does nothing if the file's format leaves the deletion to Sweep.
func (f *File) PrepareExpiry(expired uint64) {
	if f.sweeps() || f.empty || expired <= f.expired {
		return
	}
	v := NewView(f, nil, nil)
	defer v.Close()
	idem := v.idem()
	for _, name := range expiredGenerations(v.root, expired) {
		idem.Bucket(name).ReadAll()
	}
}
