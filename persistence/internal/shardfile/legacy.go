package shardfile

import (
	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

// Formats 1 to 3 use the plain layout: each key and value is stored directly in bbolt, without a checksum. An
// idempotency key is stored under its entity name, command type and key. A store keeps writing this layout as
// long as its cluster can be rolled back to a version that needs it. Afterwards a compaction rewrites the
// file in checksummed blocks.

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
