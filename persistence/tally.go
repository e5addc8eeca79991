package persistence

import (
	"github.com/cespare/xxhash/v2"

	recordv1 "writ/proto/writ/record/v1"
)

// tally follows what the target of a compaction holds, from the pairs that are written to it and
// replaced in it. Idempotency keys are counted by their generations instead.
type tally struct {
	hashes [bucketCount + 1]uint64
	digest xxhash.Digest
	// counters and stats are kept for a half only: a whole copy takes those of its source.
	counters *recordv1.Counters
	stats    indexStats
}

func (t *tally) add(b bucket, key string, it *item) {
	if it.value != nil {
		t.hashes[b] += it.hash
		t.count(b, key, it.value, 1)
	}
}

func (t *tally) remove(b bucket, key string, value []byte) {
	t.hashes[b] -= pairHash(&t.digest, b, key, value)
	t.count(b, key, value, -1)
}

// count adds or subtracts a pair's share of the counters. A value that cannot be read is damage,
// which the hashes show.
func (t *tally) count(b bucket, key string, value []byte, sign int64) {
	n, times := t.counters, uint64(sign) // sums wrap around
	switch {
	case n == nil:
	case b == stateBucket:
		if _, subkey, _ := cutRef(key); subkey == "\x00" {
			v, _ := parseEntity(value)
			n.Changes += times * v.version
			n.Decided += times * v.decided
			t.stats.of(key).add(v, sign)
		}
	case b == lanesBucket:
		lane, _ := parseLane(value)
		n.Numbered += times * lane.numbered
		n.Confirmed += times * lane.confirmed
		n.Skipped += times * lane.skipped
		if lane.status == recordv1.Lane_PARKED {
			n.LanesParked += times
		}
	case b == outboxBucket:
		n.RowsPending += times
	case b == appliedBucket:
		mark, _ := parseApplied(value)
		n.Applied += times * mark.sequence
	}
}
