package persistence

import (
	"maps"
	"strings"
)

// IndexStats counts the entities of one kind and tenant in a shard. It is not stored: opening
// reads every record anyway, and Apply keeps it up. So it holds for data of every format,
// and whether an index is complete is a comparison, not a flag that could be wrong.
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
		if (*to)[v.Index] += n; (*to)[v.Index] == 0 {
			delete(*to, v.Index)
		}
	}
}

// indexStats has a Census for each beginning of keys. None is ever removed, as no record is.
type indexStats struct {
	byKey map[string]*IndexStats
	all   []*IndexStats
}

// of is the census that the entity with a key is counted in.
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

// read counts a pair of the bucket state. What is damaged is found by the hashes.
func (c *indexStats) read(key, value []byte) {
	if _, subkey, _ := cutRef(string(key)); subkey == "\x00" {
		v, _ := parseEntity(value)
		c.of(string(key)).add(v, 1)
	}
}

// AllIndexStats yields the census of each kind of each tenant that has entities here.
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
