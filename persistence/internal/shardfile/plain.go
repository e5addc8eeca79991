package shardfile

import (
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
)

// Formats 1 to 3 store each pair as a plain bbolt pair without a checksum, and each idempotency key
// under its tuple. A store keeps writing this layout as long as its cluster can be rolled back to a
// version that needs it. Afterwards a compaction packs the file.

func (t transaction) writePlainBuckets() error {
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket || t.Level.Sorted(b).Len() == 0 {
			continue
		}
		to, err := t.tx.CreateBucketIfNotExists([]byte(codec.BucketNames[b]))
		if err != nil {
			return err
		}
		if b == codec.OutboxBucket {
			to.FillPercent = ascendingFill
		}
		t.Level.Sorted(b).Scan(func(key string, it *memtable.Item) bool {
			if it.Value == nil {
				err = to.Delete([]byte(key))
			} else {
				err = to.Put([]byte(key), it.Value)
			}
			return err == nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// writePlainKeys writes the new idempotency keys, and the headers of their generations.
func (t transaction) writePlainKeys() (err error) {
	var to *bolt.Bucket
	current := ""
	t.Level.Sorted(codec.IdemBucket).Scan(func(key string, it *memtable.Item) bool {
		generation, n := key[:codec.NumberSize], codec.ReadNumber(key)
		if n <= t.Header.ExpiredGeneration {
			return true // the key has expired before its flush
		}
		if generation != current {
			current = generation
			if err = putSummed(t.tx, generationKey(n), t.Generations[n]); err != nil {
				return false
			}
			if to, err = bucketIn(t.tx, codec.IdemBucket).CreateBucketIfNotExists([]byte(generation)); err != nil {
				return false
			}
		}
		err = to.Put([]byte(key[codec.NumberSize:]), it.Value)
		return err == nil
	})
	return err
}

// plainValue looks a key up in a plain file.
func (v *View) plainValue(b codec.Bucket, key []byte) []byte {
	in := v.bucket(b)
	if in == nil && b >= codec.TablesBucket {
		return nil // these buckets are created by their first write
	}
	if b != codec.IdemBucket {
		return in.Get(key)
	}
	in = in.Bucket(key[:codec.NumberSize])
	if in == nil {
		return nil
	}
	return in.Get(key[codec.NumberSize:])
}
