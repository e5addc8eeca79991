package node

import (
	"writ/internal/remote"
	"writ/internal/workerproto"
)

// newWorkers returns the pool for the node's workers. Their tasks may take a sixteenth of the memory budget.
func (n *Node) newWorkers() *remote.Pool {
	return remote.NewPool(remote.Config{
		Node: n.cfg.ID, Logger: n.log, Nodes: n.workerAddresses, MaxBytes: int64(n.cfg.Caps.Memory / 16),
		Current: func(app string) string { return n.apps.Current(app) },
	})
}

// workerAddresses returns the live nodes, to all of which a worker should connect. Gossip knows only the HTTP
// port, so it returns none if the API has a separate address.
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
