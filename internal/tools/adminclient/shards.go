package adminclient

import (
	"fmt"
	"slices"
	"strings"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Shard is the health of a shard.
type Shard struct {
	Shard uint32 `json:"shard"`
	// State is "healthy", "degraded" or "down". A degraded shard serves, but has a missing or faulty replica.
	State    string   `json:"state"`
	Why      []string `json:"why"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Applied  uint64   `json:"applied"`
	Replicas []string `json:"replicas"`
}

// Shards determines each shard's health from one node's status and from all nodes' reports on the guarantee.
// The reports are needed because only a replica's own node knows that it is corrupt.
func Shards(cluster *nodev1.StatusResponse, g *writv1.Guarantee) (shards []Shard) {
	for i, seen := range cluster.GetShards() {
		s := Shard{Shard: seen.GetShard(), State: "healthy", Leader: seen.GetLeader(), Term: seen.GetTerm(), Applied: seen.GetAppliedIndex()}
		s.Replicas = PlacedOn(cluster.GetMeta().GetShards()[i])
		for _, node := range s.Replicas {
			if !answers(cluster, g, node) {
				s.Why = append(s.Why, fmt.Sprintf("Node %s, which has a replica, does not answer.", node))
			} else if seen.GetByLeader() && !slices.Contains(seen.GetVoters(), node) {
				s.Why = append(s.Why, fmt.Sprintf("The replica on %s is catching up, and does not vote yet.", node))
			}
		}
		// Warn if the shard has fewer replicas than the replication factor. Cap the expected number at the
		// number of nodes that the cluster has ever had.
		if want := min(int(cluster.GetMeta().GetReplication()), len(cluster.GetMeta().GetNodes())); len(s.Replicas) < want {
			s.Why = append(s.Why, fmt.Sprintf("It has %d of %d replicas: add a node.", len(s.Replicas), want))
		}
		s.Why = append(s.Why, findings(g, s.Shard)...)
		if len(s.Why) > 0 {
			s.State = "degraded"
		}
		if !answers(cluster, g, s.Leader) {
			s.State, s.Leader = "down", ""
			s.Why = slices.Insert(s.Why, 0, "It has no leader, and accepts no commands until a majority of its voters elects one.")
		}
		shards = append(shards, s)
	}
	return shards
}

// findings returns the problems that make a shard unhealthy, for display.
func findings(g *writv1.Guarantee, shard uint32) (found []string) {
	for _, p := range g.GetProblems() {
		if of, ok := problem.Shard(p); ok && of == shard && slices.Contains([]string{problem.ReplicaFailed, problem.ReplicaBehind, problem.AuditFinding}, p.GetCode()) {
			found = append(found, problem.Text(p))
		}
	}
	return found
}

// answers reports whether gossip lists a node as alive and the node has also responded to the request for the
// guarantee report g. Gossip alone takes seconds to notice a dead node.
func answers(cluster *nodev1.StatusResponse, g *writv1.Guarantee, node string) bool {
	return !slices.Contains(g.GetSilent(), node) && MemberOf(cluster, node).GetAlive()
}

// Node is the health of a node.
type Node struct {
	Name string `json:"name"`
	// State is "active", "draining", "refuses to serve" or "down".
	State    string `json:"state"`
	Zone     string `json:"zone"`
	Build    string `json:"build"`
	Replicas int    `json:"replicas"`
	Leads    int    `json:"leads"`
}

func nodesOf(cluster *nodev1.StatusResponse, g *writv1.Guarantee, shards []Shard) (nodes []Node) {
	entries := cluster.GetMeta().GetNodes()
	for _, name := range NodeNames(cluster) {
		n := Node{Name: name, State: strings.ToLower(entries[name].GetState().String()), Zone: entries[name].GetZone(), Build: MemberOf(cluster, name).GetBuild()}
		if !answers(cluster, g, name) {
			n.State = "down"
		} else if slices.ContainsFunc(g.GetProblems(), func(p *writv1.Problem) bool {
			return p.GetCode() == problem.KindsIncompatible && p.GetSubject().GetNode() == name
		}) {
			n.State = "refuses to serve"
		}
		for _, s := range shards {
			if s.Leader == name {
				n.Leads++
			}
			if slices.Contains(s.Replicas, name) {
				n.Replicas++
			}
		}
		nodes = append(nodes, n)
	}
	return nodes
}
