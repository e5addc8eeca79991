package localnode

import (
	"log/slog"
	"maps"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// routes holds the shard map and the placement from one version of the meta state. The map also includes any
// later splits that this node has learned of. A routes value is immutable, so it can be read without a lock.
type routes struct {
	state  *nodev1.MetaState
	shards sharding.Map
	nodes  map[uint32][]string // the nodes of each shard that has a placement in the meta state
}

// Map returns the shards as this node knows them. During a split it is ahead of the meta state, because the
// children serve as soon as the parent is sealed.
func (t *Table) Map() sharding.Map { return t.current().shards }

// Placed implements route.Table.
func (t *Table) Placed(shard uint32) bool {
	_, ok := t.current().nodes[shard]
	return ok
}

// Replicas implements route.Table. If the shard comes from a split and has no placement yet, it returns the
// nodes of the shard's parent.
func (t *Table) Replicas(shard uint32) []string {
	r := t.current()
	for ok := r.shards.Len() > 0; ok; shard, ok = r.shards.Tree().Parent(shard) {
		if nodes, placed := r.nodes[shard]; placed {
			return nodes
		}
	}
	return nil
}

// NoteSealed implements route.Table.
func (t *Table) NoteSealed(shard uint32) {
	if shardmap.HasSplit(t.Map(), shard) {
		return
	}
	t.mapMu.Lock()
	defer t.mapMu.Unlock()
	t.sealed[shard] = true
	next := *t.routes.Load()
	next.shards = withSeal(next.shards, shard)
	t.routes.Store(&next)
}

// Sealed reports whether a shard has split, according to the map or the local replica.
func (t *Table) Sealed(shard uint32) bool {
	if t.sealedHere(shard) {
		t.NoteSealed(shard)
		return true
	}
	return shardmap.HasSplit(t.Map(), shard)
}

func (t *Table) current() *routes {
	if r := t.routes.Load(); r.state == t.state() {
		return r
	}
	t.mapMu.Lock()
	defer t.mapMu.Unlock()
	state := t.state()
	if r := t.routes.Load(); r.state == state {
		return r
	}
	placed, err := shardmap.Of(state)
	if err != nil {
		t.log.Error("the placement is invalid", slog.Any("error", err))
	}
	r := &routes{state: state, shards: placed, nodes: make(map[uint32][]string, placed.Len())}
	for _, place := range state.GetShards() {
		nodes := make([]string, len(place.GetReplicas()))
		for i, replica := range place.GetReplicas() {
			nodes[i] = replica.GetNode()
		}
		r.nodes[place.GetShard()] = nodes
	}
	maps.DeleteFunc(t.sealed, func(shard uint32, _ bool) bool { return shardmap.HasSplit(placed, shard) })
	for shard := range t.sealed {
		r.shards = withSeal(r.shards, shard)
	}
	if placed.Depth() > 0 {
		t.gossip.RetireHints(func(shard uint32) bool { return shardmap.HasSplit(placed, shard) })
	}
	t.routes.Store(r)
	return r
}

// withSeal returns a map in which the given shard is replaced by its children. If the map is so old that it
// lists only an ancestor of the shard, withSeal also applies the splits that lead from there to the shard.
func withSeal(m sharding.Map, shard uint32) sharding.Map {
	for m.Len() > 0 && m.Tree().CanSplit(shard) && !shardmap.HasSplit(m, shard) {
		m = m.Split(m.LocateHash(m.Tree().Range(shard).First))
	}
	return m
}
