package localnode

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// AllLed reports whether every group has a known leader, and this node executes calls in each shard that it
// leads.
func (n *Node) AllLed() bool {
	p := n.Parts()
	if p == nil || p.Meta.Leader() == "" {
		return false
	}
	for _, shard := range n.Table.Map().Shards() {
		leader, _ := n.Table.Leader(shard)
		if leader == "" {
			return false
		}
		if leader == n.ID && !p.Replicas.executes(shard) {
			return false
		}
	}
	return true
}

// LeadersSettled is like AllLed, but each shard's leader must also be its preferred one.
func (n *Node) LeadersSettled() bool {
	if !n.AllLed() {
		return false
	}
	for _, place := range n.Parts().Meta.State().GetShards() {
		if leader, _ := n.Table.Leader(place.GetShard()); place.GetPreferred() != "" && leader != place.GetPreferred() {
			return false
		}
	}
	return true
}

// Readiness says whether the node is ready, and if not why.
func (n *Node) Readiness() (r Readiness) {
	n.wasReady.mu.Lock()
	defer n.wasReady.mu.Unlock()
	defer func() { n.wasReady.node = r.Ready }()
	p := n.Parts()
	if p == nil {
		return n.unready(nil, nil)
	}
	// Read the placements after the meta group's status, so that they are at least as new.
	meta := n.metaReason(p)
	placed := n.Placements(p.Meta.State())
	r = n.unready(p, placed)
	if meta != "" {
		r.Reasons["meta"] = meta
	}
	if silent := n.silentSeeds(); meta != "" && p.Meta.Leader() == "" && silent != "" {
		r.Reasons["seeds"] = silent
	}
	moving := n.excuseRoutine(p, placed, &r)
	if len(r.Reasons) > 0 {
		return r
	}
	// Stay ready if the only problem is shards that have lost their majority. Such a shard is down on every
	// node, so a load balancer would otherwise drop all nodes, although they still serve the other shards.
	lost := 0
	for _, place := range placed {
		if r.Shards[place.GetShard()] != "" && n.lostMajority(p, place) {
			r.Shards[place.GetShard()] = "no leader is known: a majority of the shard's voters is down"
			lost++
		}
	}
	r.Ready = len(r.Shards) <= lost+moving && lost < len(placed)
	return r
}

// lostMajority reports whether a shard has no leader because too many of its other voters are down. It
// returns false if this node has no healthy replica of the shard.
func (n *Node) lostMajority(p *Parts, place *nodev1.ShardPlacement) bool {
	r := p.Host.Replica(place.GetShard())
	if r == nil {
		return false
	}
	st := r.Status()
	if st.State != replica.Serving || st.Leader != "" {
		return false
	}
	voters := ServerNodes(st.Voters)
	// A new replica has not received its Raft group's list of voters yet, so take them from the placement.
	if len(voters) == 0 {
		for _, placed := range place.GetReplicas() {
			voters = append(voters, placed.GetNode())
		}
	}
	up := 0
	for _, node := range voters {
		// Also ask the mesh, which probes the links to other nodes and detects a failure seconds before
		// gossip.
		if n.Alive(node) && !n.Mesh.Unreachable(node, nodev1.Link_RAFT) {
			up++
		}
	}
	return up <= len(voters)/2
}

// unready collects the reasons why the node or its shards are not ready.
func (n *Node) unready(p *Parts, placed []*nodev1.ShardPlacement) Readiness {
	r := Readiness{Node: n.ID, Reasons: map[string]string{}, Shards: map[uint32]string{}}
	if n.Stopping() {
		r.Reasons["node"] = "stopping"
	}
	if reason := n.Disk.Reason(); reason != "" {
		r.Reasons["disk"] = reason
	}
	if reason := n.splitBrain(); reason != "" {
		r.Reasons["cluster"] = reason
	}
	if reason := n.Gossip.CutOff(n.needed(p)); reason != "" {
		r.Reasons["gossip"] = reason
	}
	if p == nil || r.Reasons["gossip"] != "" {
		if advice := n.Gossip.AddressAdvice(); advice != "" {
			r.Reasons["network"] = advice
		}
	}
	if progress, _ := n.migration.Load().(string); progress != "" {
		r.Reasons["migration"] = progress
		return r
	}
	if p == nil {
		part := "formation"
		if _, _, lost := n.Identity.Loss(); lost {
			part = "memory"
		}
		r.Reasons[part] = "starting"
		if state := n.Formation.State(); state != "" {
			r.Reasons[part] = state
		}
		if silent := n.silentSeeds(); silent != "" {
			r.Reasons["seeds"] = silent
		}
		return r
	}
	if reason := n.lastCopy(); reason != "" {
		r.Reasons["data"] = reason
	}
	if reason := p.Agent.Refused(); reason != "" {
		r.Reasons["registry"] = reason
	}
	if len(placed) == 0 {
		r.Reasons["placement"] = "no shards are placed yet"
		if state := p.Agent.State(); state != "" {
			r.Reasons["placement"] = state
		}
	}
	if caughtUp, _ := p.CaughtUp(); caughtUp && len(placed) > 0 && !n.Schemas.Admitted() {
		r.Reasons["kinds"] = cmp.Or(n.Schemas.Reason(), "the schemas of this binary's kinds are not recorded in the meta group yet")
	}
	for _, place := range placed {
		if reason := n.shardReason(p, place); reason != "" {
			r.Shards[place.GetShard()] = reason
		}
	}
	return r
}

// metaReason returns why this node's replica of the meta group is not ready, or "".
func (n *Node) metaReason(p *Parts) string {
	ok, reason := p.Meta.Ready()
	if voters, learners := p.Meta.Members(); ok && awaitsVote(n.ID, ServerNodes(voters), ServerNodes(learners)) {
		return "learner: it has caught up and has no vote yet"
	}
	return reason
}

// awaitsVote reports whether a node is a learner in a meta group with fewer than three voters. Such a group
// cannot afford to lose a voter, so the learner counts as not ready. If it counted as ready, an operator who
// replaces disks one by one would go on to the next node, and the group could lose its majority. With three
// or more voters, a learner does count as ready, because most nodes of a large cluster never become voters.
func awaitsVote(node string, voters, learners []string) bool {
	const tolerateOneFailure = 3
	return len(voters) < tolerateOneFailure && slices.Contains(learners, node)
}

// needed returns the nodes whose addresses this node must learn from gossip to be ready: all leaders, and the
// voters of the meta group. Healthy local replicas do not prove that these addresses are known, because it is
// the leaders that open the Raft connections to this node.
func (n *Node) needed(p *Parts) (leaders, voters []string) {
	if p == nil {
		return nil, nil
	}
	for _, shard := range n.Table.Map().Shards() {
		leader, _ := n.Table.Leader(shard)
		leaders = append(leaders, leader)
	}
	servers, _ := p.Meta.Members()
	return append(leaders, p.Meta.Leader()), ServerNodes(servers)
}

// splitBrain describes another cluster that uses this cluster's name, or returns "" if there is none. The two
// share no data and no idempotency keys, so a retry could execute in both. A node cannot tell which cluster
// is the right one. splitBrain ignores a cluster with fewer nodes than this one, so that a small cluster
// cannot take down a large one. Of a cluster and a copy that was restored from it, only the copy is affected.
func (n *Node) splitBrain() string {
	self, own := n.Gossip.Self().ClusterID, 0
	for _, m := range n.Gossip.Members() {
		if m.Alive && m.ClusterID == self {
			own++
		}
	}
	foreign := n.Gossip.ForeignNodes()
	for _, id := range slices.Sorted(maps.Keys(foreign)) {
		if names := foreign[id]; len(names) >= own && !n.isFormer(id) && !n.isUnresumedCopy(id) {
			return fmt.Sprintf("split brain: this node belongs to cluster %s, but %s to cluster %s, which has the same name: keep one cluster, and start the nodes of the other on empty directories with --join", self, strings.Join(names, ", "), id)
		}
	}
	return n.FormerMajority()
}

// shardReason returns why this node's replica of a shard is not ready. It returns "" if the replica is ready,
// or if the node should have none.
func (n *Node) shardReason(p *Parts, place *nodev1.ShardPlacement) string {
	if reason := p.Replicas.Unopened(place.GetShard()); reason != "" {
		return reason
	}
	if r := p.Host.Replica(place.GetShard()); r != nil {
		_, reason := r.Ready()
		voters, _ := r.Members()
		return cmp.Or(reason, awaitedCopy(p.Meta.State(), r), p.UnderReplicated(place.GetShard(), len(voters)))
	}
	for _, r := range place.GetReplicas() {
		switch {
		case r.GetNode() != n.ID:
		case r.GetIncarnation() == n.Identity.Incarnation():
			return cmp.Or(n.MissingChild(place.GetShard()), "the replica is not open yet")
		default:
			// Report the replica as not ready, so that a rolling restart waits. The group is one voter short,
			// so stopping another node could cost it its majority.
			return "the replica was lost with this node's former disk and is not replaced yet"
		}
	}
	return ""
}

// Readiness lists why a node, and each shard on it, is not ready. A node that is ready may
// still list shards that have lost their majority, or that are moving to or from it.
type Readiness struct {
	Ready   bool
	Node    string
	Reasons map[string]string
	Shards  map[uint32]string
}

// NeedsRestart reports whether the node's Raft log has failed or a failed replica cannot close, although the disk has
// free space. Nothing else makes the liveness check fail, because a restart fixes neither a lost majority nor a full disk.
func (n *Node) NeedsRestart() bool {
	p := n.Parts()
	return p != nil && p.Host.NeedsRestart() && n.Disk.Reason() == ""
}
