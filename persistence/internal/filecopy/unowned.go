package filecopy

import (
	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// unowned is the data of a shard that belongs to no entity. Until a split finishes, all of it is in the
// first target.
type unowned struct {
	// bounds holds the limits that removed entities and lanes have left in the purge bucket: the lowest
	// stamps that deliveries need to begin a lane, the highest event sequences of purged entities, and the
	// last-use times of removed lanes. Both children get all of them, because the hashes of the removed
	// entities are unknown.
	bounds *memtable.Level
	totals codec.PurgeTotals
}

// portion holds what one child shard gets of the parent's counters, and of the data that belongs to no
// entity.
type portion struct {
	pairs    *memtable.Level
	counters *recordv1.Counters
}

func readUnowned(v *shardfile.View) *unowned {
	e := &unowned{bounds: memtable.NewLevel(), totals: v.PurgeTotals()}
	for _, prefix := range [...]string{codec.PurgeFence, codec.PurgeFloor, codec.PurgeOwnHorizonKey, codec.PurgeSourceHorizon} {
		c := v.Cursor(codec.PurgeBucket, prefix)
		for ok := c.First(); ok; ok = c.Next() {
			putPurgePair(e.bounds, c.Key(), codec.Clone(c.Value()))
		}
	}
	return e
}

func putPurgePair(l *memtable.Level, key string, value []byte) {
	hash := codec.PairHash(new(xxhash.Digest), codec.PurgeBucket, key, value)
	l.Set(codec.PurgeBucket, key, &memtable.Item{Value: value, Hash: hash})
}

// divide distributes the unowned data and the parent's counters between the children. The second child's
// counters are computed from the data that it holds, and the first child gets the remainder. The cluster's
// totals therefore do not change, and an audit still finds any error in the parent's counters.
func (e *unowned) divide(parent *recordv1.ShardMeta, children []*target) [2]portion {
	low := portion{memtable.NewLevel(), &recordv1.Counters{}}
	high := portion{e.bounds, children[1].tally.counters}
	n := high.counters
	for _, x := range children[1].file.Keys().All() {
		n.KeysLive += x.Keys
	}
	// Idempotency keys can outlive their purged entity. If the second child holds such keys, move the count
	// of their commands to that child, so that its audit finds one effect for each key.
	if orphaned := n.KeysLive - min(n.KeysLive, n.Decided); orphaned > 0 {
		n.Decided, e.totals.Decided = n.KeysLive, e.totals.Decided-orphaned
		putPurgePair(low.pairs, codec.PurgeTotalsKey, e.totals.Encode())
		putPurgePair(high.pairs, codec.PurgeTotalsKey, codec.PurgeTotals{Decided: orphaned}.Encode())
	}
	n.KeysExpired = n.Decided - n.KeysLive
	all, taken, rest := parent.Counters.ProtoReflect(), n.ProtoReflect(), low.counters.ProtoReflect()
	for i, fields := 0, all.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		rest.Set(f, protoreflect.ValueOfUint64(all.Get(f).Uint()-taken.Get(f).Uint()))
	}
	if parent.Epoch > 1 {
		// Recompute the first child's count of applied events from its applied marks. The parent's counter
		// also includes events that a restored emitter has repeated. The audit tolerates that surplus only in
		// a shard that has applied marks from such an emitter, and those marks may be in the other child.
		low.counters.Applied = children[0].tally.counters.Applied + e.totals.Applied
	}
	return [2]portion{low, high}
}
