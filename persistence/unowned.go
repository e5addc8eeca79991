package persistence

import (
	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	recordv1 "writ/proto/writ/record/v1"
)

// unowned is what a shard holds that belongs to no entity. Until the end of a halving, all of it is
// in the first half.
type unowned struct {
	// bounds are the fences and sequence floors. They stand for entities that are gone, and whose
	// hashes are not known any more, so both children need them.
	bounds *level
	totals purged
}

// portion is a child's share of the unowned data, and its counters.
type portion struct {
	pairs    *level
	counters *recordv1.Counters
}

func (v *view) unowned() *unowned {
	e := &unowned{bounds: newLevel(), totals: v.purged()}
	for _, prefix := range [...]string{purgeFence, purgeFloor} {
		c := v.cursor(purgeBucket, prefix)
		for ok := c.first(); ok; ok = c.next() {
			putPurgePair(e.bounds, c.key, clone(c.value))
		}
	}
	return e
}

func putPurgePair(l *level, key string, value []byte) {
	l.set(purgeBucket, key, &item{value: value, hash: pairHash(new(xxhash.Digest), purgeBucket, key, value)})
}

// divide shares out the unowned data and the parent's counters. The second child gets the counts of what
// it holds, and the first one the rest. So the cluster's sums stay, and if the parent's counters
// were wrong, the audit still finds that.
func (e *unowned) divide(parent *recordv1.ShardMeta, halves []*target) [2]portion {
	low := portion{newLevel(), &recordv1.Counters{}}
	high := portion{e.bounds, halves[1].file.tally.counters}
	n := high.counters
	for _, x := range halves[1].file.keys {
		n.KeysLive += x.keys
	}
	// Keys may outlive their purged entity for a while. Its commands must be counted where they are.
	if orphaned := n.KeysLive - min(n.KeysLive, n.Decided); orphaned > 0 {
		n.Decided, e.totals.Decided = n.KeysLive, e.totals.Decided-orphaned
		putPurgePair(low.pairs, purgeTotals, e.totals.encode())
		putPurgePair(high.pairs, purgeTotals, purged{Decided: orphaned}.encode())
	}
	n.KeysExpired = n.Decided - n.KeysLive
	all, taken, rest := parent.Counters.ProtoReflect(), n.ProtoReflect(), low.counters.ProtoReflect()
	for i, fields := 0, all.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		rest.Set(f, protoreflect.ValueOfUint64(all.Get(f).Uint()-taken.Get(f).Uint()))
	}
	if parent.Epoch > 1 {
		// Events that a restored source has repeated show in no mark. The audit allows for them
		// only beside that source's marks, which may be in the other half.
		low.counters.Applied = halves[0].file.tally.counters.Applied + e.totals.Applied
	}
	return [2]portion{low, high}
}
