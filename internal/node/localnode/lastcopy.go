package localnode

import (
	"fmt"
	"strings"
)

// lastCopy says that this node may hold the only data of its cluster, or returns "". That is so if the meta group has
// no leader, and at least half of the live nodes have empty data directories. It goes by gossip, because a node that
// has restarted without a majority may not know its cluster's members.
func (n *Node) lastCopy() string {
	p := n.Parts()
	if p == nil || p.Meta.Leader() != "" || !n.Identity.Member() {
		return ""
	}
	var empty []string
	for _, m := range n.Gossip.Members() {
		if m.Alive && m.ClusterID == "" {
			empty = append(empty, m.Name)
		}
	}
	if len(empty) == 0 || len(empty) < len(n.membersOfACluster()) {
		return ""
	}
	return fmt.Sprintf("node %s holds data of cluster %s, which has no majority, and these nodes are running without their data: %s. "+
		"Do not delete this node's data directory. Bring their directories back, or see docs/operate/disaster-recovery.md#recover-from-the-surviving-nodes", n.ID, n.ClusterID(), strings.Join(empty, ", "))
}

// membersOfACluster returns the live nodes that belong to a cluster.
func (n *Node) membersOfACluster() (names []string) {
	for _, m := range n.Gossip.Members() {
		if m.Alive && m.ClusterID != "" {
			names = append(names, m.Name)
		}
	}
	return names
}
