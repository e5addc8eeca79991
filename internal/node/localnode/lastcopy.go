package localnode

import (
	"fmt"
	"slices"
	"strings"
)

// lastCopy says that this node may hold the only data of its cluster, or returns "". That is so if the meta group has
// no leader, and too many of its voters have returned with empty data directories for it to elect one.
func (n *Node) lastCopy() string {
	p := n.Parts()
	if p == nil || p.Meta.Leader() != "" || !n.Identity.Member() {
		return ""
	}
	voters, _ := p.Meta.Members()
	var empty []string
	for _, voter := range voters {
		if m, known := n.Gossip.Lookup(voter.Node); known && m.Incarnation != voter.Incarnation {
			empty = append(empty, voter.Node)
		}
	}
	if len(empty) == 0 || len(voters)-len(empty) > len(voters)/2 {
		return ""
	}
	slices.Sort(empty)
	return fmt.Sprintf("node %s holds data of cluster %s, but the cluster has lost its majority, because these nodes have returned without their data: %s. "+
		"Do not delete this node's data directory. Bring their directories back, or see docs/operate/recover.md", n.ID, n.ClusterID(), strings.Join(empty, ", "))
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
