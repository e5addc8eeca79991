package persistence

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	recordv1 "writ/proto/writ/record/v1"
)

// A packed file keeps the statistics in a bucket of blocks. They follow from the bucket state,
// so they are not part of the state hash; a full check recounts them.
const (
	statsName = "stats"
	statsSeed = 1 << 7
)

// IndexStats counts the entities of one kind and tenant in a shard. Whether an index is complete
// is a comparison of these counts, not a flag that could be wrong.
type IndexStats struct {
	Tenant, Kind string
	// Live entities have a state.
	Live, Deleted int64
	// Indexed are those of them for which an index function has run; Failed, in vain.
	Indexed, Failed map[Index]int64
}

func (c *IndexStats) add(v entityValue, n int64) {
	switch {
	case v.deleted:
		c.Deleted += n
	case v.state != nil:
		c.Live += n
	}
	values, _ := parseIndexed(v.indexed) // checkIndexed has let them in
	for _, v := range values {
		to := &c.Indexed
		if v.failed {
			to = &c.Failed
		}
		if *to == nil {
			*to = map[Index]int64{}
		}
		(*to)[v.Index] += n
		if (*to)[v.Index] == 0 {
			delete(*to, v.Index)
		}
	}
}

// indexStats has the statistics of each tenant and kind, by the beginning of their keys.
type indexStats struct {
	byKey   map[string]*IndexStats
	all     []*IndexStats
	changed map[*IndexStats]bool // since the last flush
}

// of is what the entity with a key is counted in.
func (c *indexStats) of(key string) *IndexStats {
	kind, _ := cutKind(key)
	if n := c.byKey[kind]; n != nil {
		return n
	}
	if c.byKey == nil {
		c.byKey = map[string]*IndexStats{}
	}
	own := strings.Clone(kind)
	ref, _, _ := cutRef(own + "\x00")
	n := &IndexStats{Tenant: ref.Tenant, Kind: ref.Kind}
	c.byKey[own], c.all = n, append(c.all, n)
	return n
}

// change counts an entity's new record in place of its old one.
func (c *indexStats) change(key string, old, now entityValue) {
	n := c.of(key)
	n.add(old, -1)
	n.add(now, 1)
	if c.changed == nil {
		c.changed = map[*IndexStats]bool{}
	}
	c.changed[n] = true
}

// takeChanges returns what a flush must write into the bucket stats, or all of it.
func (c *indexStats) takeChanges(all bool) *btree.Map[string, *item] {
	list := c.all
	if !all {
		list = slices.Collect(maps.Keys(c.changed))
	}
	changes := btree.NewMap[string, *item](0)
	for _, n := range list {
		changes.Set(kindKey(n.Tenant, n.Kind), &item{value: n.encode()})
	}
	clear(c.changed)
	return changes
}

// encode makes a KindStats, or nil if nothing is counted.
func (c *IndexStats) encode() []byte {
	b := appendUint(appendUint(nil, 1, uint64(c.Live)), 2, uint64(c.Deleted))
	indexes := slices.AppendSeq(slices.Collect(maps.Keys(c.Indexed)), maps.Keys(c.Failed))
	slices.SortFunc(indexes, func(a, b Index) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Revision, b.Revision)) })
	for _, i := range slices.Compact(indexes) {
		index := appendUint(appendBytes(nil, 1, []byte(i.Name)), 2, uint64(i.Revision))
		b = appendBytes(b, 3, appendUint(appendUint(index, 3, uint64(c.Indexed[i])), 4, uint64(c.Failed[i])))
	}
	return b
}

// load takes a pair of the bucket stats.
func (c *indexStats) load(key, value []byte) error {
	stored := &recordv1.KindStats{}
	err := proto.Unmarshal(value, stored)
	n := c.of(string(key))
	n.Live, n.Deleted, n.Indexed, n.Failed = stored.Live, stored.Deleted, map[Index]int64{}, map[Index]int64{}
	for _, i := range stored.Indexes {
		if i.Indexed > 0 {
			n.Indexed[Index{i.Name, i.Revision}] = i.Indexed
		}
		if i.Failed > 0 {
			n.Failed[Index{i.Name, i.Revision}] = i.Failed
		}
	}
	return err
}

// read counts a pair of the bucket state. What is damaged is found by the hashes.
func (c *indexStats) read(key, value []byte) {
	if _, subkey, _ := cutRef(string(key)); subkey == "\x00" {
		v, _ := parseEntity(value)
		c.of(string(key)).add(v, 1)
	}
}

// AllIndexStats yields the statistics of each kind of each tenant that has entities here.
func (s *Store) AllIndexStats(yield func(IndexStats) bool) {
	for i := 0; ; i++ {
		s.mu.RLock()
		if i >= len(s.indexStats.all) {
			s.mu.RUnlock()
			return
		}
		n := *s.indexStats.all[i]
		n.Indexed, n.Failed = maps.Clone(n.Indexed), maps.Clone(n.Failed)
		s.mu.RUnlock()
		if !yield(n) {
			return
		}
	}
}
