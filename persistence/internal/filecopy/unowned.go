package filecopy

import (
	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// unowned is the data of a shard that belongs to no entity. During a split, all of it is copied to the first
// child's file, and it is divided between the children only at the end.
type unowned struct {
	// bounds holds what the purge bucket remembers about removed entities and lanes: the values under
	// codec.PurgeFence, PurgeFloor, PurgeOwnHorizonKey and PurgeSourceHorizon. Both children get all of them,
	// because it is not known to which child the removed entities would belong.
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

// divide distributes the parent's counters, and its data that belongs to no entity, between the two children
// of a split. The second child's counters are computed from that child's data, and the first child gets the
// remainder. The cluster's totals therefore do not change, and an audit still finds any error in the parent's
// counters.
func (e *unowned) divide(parent *recordv1.ShardMeta, children []*target) [2]portion {
	low := portion{memtable.NewLevel(), &recordv1.Counters{}}
	high := portion{e.bounds, children[1].tally.counters}
	n := high.counters
	for _, x := range children[1].file.Keys().All() {
		n.KeysLive += x.Keys
	}
	// An audit expects a shard to count one command (Decided) for each of its idempotency keys. But keys can
	// outlive their purged entity. That entity's commands are counted in the purge totals, which go to the
	// first child. If the second child holds such keys, move their share of the totals to it.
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
		// Recompute the first child's count of applied events from its applied marks, instead of giving it
		// what is left of the parent's count. After a restore, the parent's count can be higher than its marks
		// add up to, because it includes events that a restored emitter has repeated. The audit tolerates that
		// surplus only in a shard with marks from such an emitter, and the first child may have none.
		low.counters.Applied = children[0].tally.counters.Applied + e.totals.Applied
	}
	return [2]portion{low, high}
}
