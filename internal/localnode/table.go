package localnode

import (
	"log/slog"
	"sync"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/membership"
)

// Table is what this node knows about shards and nodes: the router's map. It
// joins three sources and trusts the newest word on a leader: the local
// replica's view and gossip's hint, compared by (epoch, term).
type Table struct {
	node   string
	gossip *membership.Gossip
	shards func() []shardView

	mu    sync.Mutex
	local map[uint32]leaderView
}

// shardView is one line of the placement.
type shardView struct {
	nodes []string
}

// leaderView is what this node's own replica believes.
type leaderView struct {
	node        string
	epoch, term uint64
}

// NewTable returns the routing table of a node whose gossip has started.
func NewTable(n *Node) *Table { return newTable(n.ID, n.Gossip, n.placement) }

func newTable(node string, gossip *membership.Gossip, shards func() []shardView) *Table {
	return &Table{node: node, gossip: gossip, shards: shards, local: map[uint32]leaderView{}}
}

// Observe records which leader the local replica of a shard knows.
func (t *Table) Observe(shard uint32, leader string, epoch, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.local[shard] = leaderView{leader, epoch, term}
}

// forget drops what a local replica believed that is no more: nobody would ever
// correct it, and gossip's hint of the same term would not count against it.
func (t *Table) forget(shard uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.local, shard)
}

// Shards implements gateway.Table.
func (t *Table) Shards() uint32 { return uint32(len(t.shards())) }

// Leader implements gateway.Table.
func (t *Table) Leader(shard uint32) (node string, term uint64) {
	t.mu.Lock()
	own := t.local[shard]
	t.mu.Unlock()
	hint, ok := t.gossip.Hint(shard)
	if newer := ok && (hint.Epoch > own.epoch || (hint.Epoch == own.epoch && hint.Term > own.term)); !newer {
		return own.node, own.term // the replica hears it, even if gossip does not
	}
	// A leader that gossip holds for dead is no use; its successor is on the way.
	if m, ok := t.gossip.Lookup(hint.Node); ok && !m.Alive {
		return "", hint.Term
	}
	return hint.Node, hint.Term
}

// Address implements gateway.Table.
func (t *Table) Address(node string) (string, bool) {
	m, ok := t.gossip.Lookup(node)
	return m.GRPC, ok && m.GRPC != ""
}

// Replicas implements gateway.Table.
func (t *Table) Replicas(shard uint32) []string {
	views := t.shards()
	if int(shard) >= len(views) {
		return nil
	}
	return views[shard].nodes
}

// placement is the placement by shard, in order; nil until there is one.
func (n *Node) placement() []shardView {
	p := n.Parts()
	if p == nil {
		return nil
	}
	state := p.Meta.State()
	if seen := n.placed.Load(); seen != nil && seen.state == state {
		return seen.views
	}
	placed := state.GetShards()
	views := make([]shardView, len(placed))
	for _, place := range placed {
		if int(place.GetShard()) >= len(views) {
			n.Log.Error("placement has gaps", slog.Uint64("shard", uint64(place.GetShard())), slog.Int("shards", len(views)))
			return nil
		}
		for _, r := range place.GetReplicas() {
			views[place.GetShard()].nodes = append(views[place.GetShard()].nodes, r.GetNode())
		}
	}
	n.placed.Store(&placement{state, views})
	return views
}

// placement is the placement of a state of the meta group, which never changes: every
// call asks for it.
type placement struct {
	state *nodev1.MetaState
	views []shardView
}
