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
	// purgeBounds holds what the shard remembers about purged entities and lanes: the values under the keys
	// codec.PurgeFence, PurgeFloor, PurgeOwnHorizonKey, PurgeSourceHorizon and PurgeKindIdleSince. Both children get
	// all of these values, because it is not known to which child the purged entities would belong.
	purgeBounds *memtable.Level
	totals      codec.PurgeTotals
}

// portion is one child's share, in a split, of the parent shard's counters and of the data that belongs to no
// entity.
type portion struct {
	pairs    *memtable.Level
	counters *recordv1.Counters
}

func readUnowned(v *shardfile.View) *unowned {
	e := &unowned{purgeBounds: memtable.NewLevel(), totals: v.PurgeTotals()}
	for _, prefix := range [...]string{codec.PurgeFence, codec.PurgeFloor, codec.PurgeOwnHorizonKey, codec.PurgeSourceHorizon, codec.PurgeKindIdleSince} {
		c := v.Cursor(codec.PurgeBucket, prefix)
		for ok := c.First(); ok; ok = c.Next() {
			putPurgePair(e.purgeBounds, c.Key(), codec.Clone(c.Value()))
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
	high := portion{e.purgeBounds, children[1].tally.counters}
	n := high.counters
	n.KeysLive = children[1].keys().Keys
	// An audit expects a shard's counter Decided to include one command for each of its idempotency keys. But
	// keys can remain after their entity is purged. The commands of purged entities are counted in e.totals,
	// which goes to the first child. For each such key in the second child, move one command to that child.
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
		// what is left of the parent's count. After a restore, the parent's count can exceed the sum of its
		// applied marks, because it includes events that a restored emitter has sent again. The audit allows
		// that surplus only in a shard that has an applied mark for such an emitter, and the first child may
		// have none.
		low.counters.Applied = children[0].tally.counters.Applied + e.totals.Applied
	}
	return [2]portion{low, high}
}
