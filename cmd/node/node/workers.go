package node

import (
	"cmp"
	"net"
	"strconv"

	"writ/actors/apps/remote"
	"writ/base/model"
	"writ/base/workerproto"
)

// newWorkers returns the pool of the worker processes that connect to this node. The handler calls that wait
// for a worker may use up to a sixteenth of the memory budget.
func (n *Node) newWorkers() *remote.Pool {
	return remote.NewPool(remote.Config{
		Limits:     n.cfg.Limits.Entities.OfResults(),
		MaxWorkers: remote.WorkerLimit(n.cfg.Limits.Gateway.Connections),
		Node:       n.cfg.ID, Logger: n.log, Failures: n.failures, Nodes: n.workerAddresses, MaxBytes: int64(n.cfg.Caps.Memory / 16),
		ResumeLane: func(source, destination model.Ref) { n.local.ResumeRunningCall(source, destination) },
		Current:    func(app string) string { return n.apps.Current(app) },
	})
}

// workerAddresses returns the addresses of the live nodes' HTTP APIs. A worker should connect to all of them.
// A node that announces no separate port for the API is assumed to share its HTTP port only if this one does.
func (n *Node) workerAddresses() (nodes []workerproto.Node) {
	shared, _ := n.cfg.apiPlace()
	for _, m := range n.local.Gossip.Members() {
		if m.Alive && (shared || m.API != "") {
			nodes = append(nodes, workerproto.Node{ID: m.Name, Address: cmp.Or(m.API, m.HTTP)})
		}
	}
	return nodes
}

// advertisedAPI returns the address at which workers reach the HTTP API, or "" if it has no fixed port of its
// own. An empty host means the host that the node uses for gossip.
func (n *Node) advertisedAPI() string {
	_, own := n.cfg.apiPlace()
	host, port, err := net.SplitHostPort(own)
	if number, _ := strconv.ParseUint(port, 10, 16); err != nil || number == 0 {
		return ""
	}
	if ip := net.ParseIP(host); host == "" || ip.IsUnspecified() {
		host = n.cfg.Advertise
	}
	return net.JoinHostPort(host, port)
}
