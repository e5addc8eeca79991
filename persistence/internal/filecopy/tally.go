package filecopy

import (
	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/indexstats"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// tally keeps the bucket hashes and counters of a new shard file up to date while key-value pairs are copied
// into it or replaced. It leaves out idempotency keys, because the new file counts those.
type tally struct {
	hashes [codec.BucketCount + 1]uint64
	digest xxhash.Digest
	// The fields "counters" and "stats" are tracked only when the file is copied for a split. A compaction
	// takes their values from the original file.
	counters *recordv1.Counters
	stats    indexstats.Table
}

// addLevel counts the pairs that a level writes.
func (t *tally) addLevel(l *memtable.Level) {
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		l.Sorted(b).Scan(func(key string, it *memtable.Item) bool {
			if it.Value != nil {
				t.hashes[b] += it.Hash
				t.count(b, key, it.Value, 1)
			}
			return true
		})
	}
}

// removeReplaced subtracts the pairs of a file that a level overwrites or deletes. It also sets the level's Replaced.
func (t *tally) removeReplaced(from *shardfile.File, l *memtable.Level) {
	v := shardfile.NewView(from, nil, nil)
	defer v.Close()
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		l.Sorted(b).Scan(func(key string, it *memtable.Item) bool {
			if it.Fresh {
				return true
			}
			if old := v.Get(b, key); old.Exists() {
				t.hashes[b] -= old.Hash(&t.digest, b, key)
				t.count(b, key, old.Value, -1)
				l.Replaced[b] += int64(len(key)) + old.Size()
			}
			return true
		})
	}
}

// count adds a pair to the counters if sign is 1, or subtracts it if sign is -1. It ignores parse errors,
// because a corrupt value is detected later, when the hashes are compared.
func (t *tally) count(b codec.Bucket, key string, value []byte, sign int64) {
	n, times := t.counters, uint64(sign) // the sums wrap around
	switch {
	case n == nil:
	case b == codec.StateBucket && codec.IsEntityKey(key):
		v, _ := codec.ParseEntity(value)
		n.Changes += times * v.Version
		n.Decided += times * v.Decided
		t.stats.Add(key, v, sign)
	case b == codec.LanesBucket:
		lane, _ := codec.ParseLane(value)
		n.Numbered += times * lane.Events()
		n.Confirmed += times * (lane.Acked - lane.Base)
		n.Skipped += times * lane.Skipped
		if lane.Status == recordv1.Lane_PARKED {
			n.LanesParked += times
		}
	case b == codec.OutboxBucket:
		n.RowsPending += times
	case b == codec.AppliedBucket:
		mark, _ := codec.ParseMark(value)
		n.Applied += times * mark.Events()
	}
}
