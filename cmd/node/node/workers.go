package node

import (
	"writ/internal/remote"
	"writ/internal/workerproto"
)

// newWorkers returns the pool of the worker processes that connect to this node. The handler calls that wait
// for a worker may use up to a sixteenth of the memory budget.
func (n *Node) newWorkers() *remote.Pool {
	return remote.NewPool(remote.Config{
		Node: n.cfg.ID, Logger: n.log, Nodes: n.workerAddresses, MaxBytes: int64(n.cfg.Caps.Memory / 16),
		Current: func(app string) string { return n.apps.Current(app) },
	})
}

// workerAddresses returns the HTTP addresses of the live nodes, all of which a worker should connect to. It
// returns nil if the API is not served on the HTTP port, because gossip spreads only that port's
// address.
func (n *Node) workerAddresses() (nodes []workerproto.Node) {
	if shared, _ := n.cfg.apiPlace(); !shared {
		return nil
	}
	for _, m := range n.local.Gossip.Members() {
		if m.Alive {
			nodes = append(nodes, workerproto.Node{ID: m.Name, Address: m.HTTP})
		}
	}
	return nodes
}
