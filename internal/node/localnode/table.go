package localnode

import (
	"log/slog"
	"sync"
	"sync/atomic"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/membership"
)

// Table is this node's routing table. It combines the meta state, the local replicas and gossip. If a local
// replica and gossip name different leaders, the one with the later epoch and term wins.
type Table struct {
	node         string
	gossip       *membership.Gossip
	state        func() *nodev1.MetaState
	sealedHere   func(shard uint32) bool
	outOfService func(shard uint32) bool
	log          *slog.Logger

	routes atomic.Pointer[routes]
	mapMu  sync.Mutex      // held to replace routes
	sealed map[uint32]bool // shards that have split, although the meta state still lists them

	mu    sync.Mutex
	local map[uint32]leaderView
}

// leaderView records which node leads a shard, according to this node's replica of that shard.
type leaderView struct {
	node        string
	epoch, term uint64
}

// NewTable returns the routing table of a node whose gossip has started.
func NewTable(n *Node) *Table {
	t := &Table{
		node: n.ID, gossip: n.Gossip, state: n.MetaState, sealedHere: n.sealedHere, outOfService: n.outOfService, log: n.Log,
		sealed: map[uint32]bool{}, local: map[uint32]leaderView{},
	}
	t.routes.Store(&routes{})
	return t
}

// Observe records which node leads a shard, according to this node's replica of that shard.
func (t *Table) Observe(shard uint32, leader string, epoch, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.local[shard] = leaderView{leader, epoch, term}
}

// forget removes what the shard's local replica had reported about the leader, once that replica is closed.
// Otherwise the stale report would keep overriding the leader that gossip names for the same term.
func (t *Table) forget(shard uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.local, shard)
}

// Leader implements route.Table.
func (t *Table) Leader(shard uint32) (node string, term uint64) {
	t.mu.Lock()
	own := t.local[shard]
	t.mu.Unlock()
	hint, ok := t.gossip.Hint(shard)
	if own.node == "" && hint.Node != t.node && t.outOfService(shard) {
		own = leaderView{} // it would not hear of a leader
	}
	if newer := ok && (hint.Epoch > own.epoch || (hint.Epoch == own.epoch && hint.Term > own.term)); !newer {
		// Use the leader that the local replica names, even if gossip considers that node dead, because the
		// replica is in contact with it.
		return own.node, own.term
	}
	// Do not route to a leader that gossip considers dead. A successor is being elected.
	if m, ok := t.gossip.Lookup(hint.Node); ok && !m.Alive {
		return "", hint.Term
	}
	return hint.Node, hint.Term
}

// Address implements route.Table.
func (t *Table) Address(node string) (string, bool) {
	m, ok := t.gossip.Lookup(node)
	return m.GRPC, ok && m.GRPC != ""
}
