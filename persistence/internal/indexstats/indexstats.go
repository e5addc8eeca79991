// Package indexstats counts a shard's entities by tenant and kind, and how many of them each secondary index
// covers. The counts can be derived from the state bucket, so they are not part of the state hash. A
// shard file stores them, and a full check of the file recomputes them.
package indexstats

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/wire"
	recordv1 "writ/proto/writ/record/v1"
)

// Counts holds the numbers of entities of one tenant and kind in a shard. To find out whether a secondary
// index is complete, compare the number of entities that it covers with Live. There is no separate "complete"
// flag, because it could be wrong.
type Counts struct {
	Tenant, Kind string
	// Live counts the entities that have a state, and Deleted the tombstones.
	Live, Deleted int64
	// Indexed counts the entities for which an index function has succeeded, and Failed those for
	// which it has failed.
	Indexed, Failed map[codec.Index]int64
}

func (c *Counts) add(v codec.Entity, n int64) {
	switch {
	case v.Deleted:
		c.Deleted += n
	case v.State != nil:
		c.Live += n
	}
	values, _ := codec.ParseIndexed(v.Indexed) // validated by Apply
	for _, v := range values {
		to := &c.Indexed
		if v.Failed {
			to = &c.Failed
		}
		if *to == nil {
			*to = map[codec.Index]int64{}
		}
		(*to)[v.Index] += n
		if (*to)[v.Index] == 0 {
			delete(*to, v.Index)
		}
	}
}

// encode returns the counts as an encoded KindStats, or nil if they are all zero.
func (c *Counts) encode() []byte {
	b := wire.AppendUint(wire.AppendUint(nil, 1, uint64(c.Live)), 2, uint64(c.Deleted))
	indexes := slices.AppendSeq(slices.Collect(maps.Keys(c.Indexed)), maps.Keys(c.Failed))
	slices.SortFunc(indexes, func(a, b codec.Index) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Revision, b.Revision))
	})
	for _, i := range slices.Compact(indexes) {
		index := wire.AppendUint(wire.AppendBytes(nil, 1, []byte(i.Name)), 2, uint64(i.Revision))
		index = wire.AppendUint(wire.AppendUint(index, 3, uint64(c.Indexed[i])), 4, uint64(c.Failed[i]))
		b = wire.AppendBytes(b, 3, index)
	}
	return b
}

// Table holds the Counts of every tenant and kind. The zero value is empty.
type Table struct {
	byKind  map[string]*Counts // by codec.KindKey
	all     []*Counts
	changed map[*Counts]bool // since the last flush
}

// Kind returns the Counts for a codec.KindKey, or nil if the shard has never had such an entity.
func (t *Table) Kind(key string) *Counts { return t.byKind[key] }

// At returns a copy of the i-th Counts in the table, or false if there are not that many. The Counts are
// ordered by when their tenant and kind were first counted.
func (t *Table) At(i int) (_ Counts, ok bool) {
	if i >= len(t.all) {
		return Counts{}, false
	}
	n := *t.all[i]
	n.Indexed, n.Failed = maps.Clone(n.Indexed), maps.Clone(n.Failed)
	return n, true
}

// of returns the Counts for the tenant and kind that are encoded at the start of a storage key. It creates
// the Counts if necessary.
func (t *Table) of(key string) *Counts {
	kind, _ := codec.CutKind(key)
	if n := t.byKind[kind]; n != nil {
		return n
	}
	if t.byKind == nil {
		t.byKind = map[string]*Counts{}
	}
	own := strings.Clone(kind)
	ref, _, _ := codec.CutRef(own + "\x00")
	n := &Counts{Tenant: ref.Tenant, Kind: ref.Kind}
	t.byKind[own], t.all = n, append(t.all, n)
	return n
}

// Add updates the Counts of an entity's kind, given the entity's key and value in the state bucket. Pass n =
// 1 to add the entity, or n = -1 to subtract it.
func (t *Table) Add(key string, v codec.Entity, n int64) { t.of(key).add(v, n) }

// Change updates the counts for an entity whose record changes from "old" to "now", and marks the Counts of
// its kind to be written by the next flush.
func (t *Table) Change(key string, old, now codec.Entity) {
	n := t.of(key)
	n.add(old, -1)
	n.add(now, 1)
	if t.changed == nil {
		t.changed = map[*Counts]bool{}
	}
	t.changed[n] = true
}

// TakeChanges returns the encoded Counts that have changed since the last call, keyed as in the stats bucket.
// If the argument is true, it returns the unchanged Counts too.
func (t *Table) TakeChanges(all bool) *btree.Map[string, *memtable.Item] {
	list := t.all
	if !all {
		list = slices.Collect(maps.Keys(t.changed))
	}
	changes := btree.NewMap[string, *memtable.Item](0)
	for _, n := range list {
		changes.Set(codec.KindKey(n.Tenant, n.Kind), &memtable.Item{Value: n.encode()})
	}
	clear(t.changed)
	return changes
}

// Load sets the Counts of one kind from a key and value that were read from the stats bucket.
func (t *Table) Load(key, value []byte) error {
	stored := &recordv1.KindStats{}
	err := proto.Unmarshal(value, stored)
	n := t.of(string(key))
	n.Live, n.Deleted = stored.Live, stored.Deleted
	n.Indexed, n.Failed = map[codec.Index]int64{}, map[codec.Index]int64{}
	for _, i := range stored.Indexes {
		index := codec.Index{Name: i.Name, Revision: i.Revision}
		if i.Indexed > 0 {
			n.Indexed[index] = i.Indexed
		}
		if i.Failed > 0 {
			n.Failed[index] = i.Failed
		}
	}
	return err
}
