package adminclient

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// NodeNames returns the sorted names of the nodes that have not been removed.
func NodeNames(s *nodev1.StatusResponse) []string {
	nodes := s.GetMeta().GetNodes()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(nodes)), func(name string) bool { return nodes[name].GetState() == nodev1.NodeEntry_REMOVED })
}

// LeadsOf returns an upper bound on the number of shards that a node leads. It counts the shards that have
// this node as their leader, and those whose leader is unknown.
func LeadsOf(s *nodev1.StatusResponse, node string) int {
	n := 0
	for _, p := range s.GetMeta().GetShards() {
		if leader := ShardOf(s, p.GetShard()).GetLeader(); leader == "" || leader == node {
			n++
		}
	}
	return n
}

// DrainLeft counts the shards that a node's drain is still waiting for. It also returns an error if the drain
// cannot finish until other nodes are back.
func DrainLeft(s *nodev1.StatusResponse, node string) (left int, blocked error) {
	up := func(name string) bool { return MemberOf(s, name) == nil || MemberOf(s, name).GetAlive() } // unless it is known to be down
	inactive := func(name string) bool { return s.GetMeta().GetNodes()[name].GetState() != nodev1.NodeEntry_ACTIVE }
	left = LeadsOf(s, node)
	for _, p := range s.GetMeta().GetShards() {
		lost := slices.DeleteFunc(PlacedOn(p), up)
		successors := slices.DeleteFunc(PlacedOn(p), inactive)
		// If none of the shard's replicas is on an active node, any active node can take over by getting a
		// new replica.
		if len(successors) == 0 {
			successors = slices.DeleteFunc(slices.Sorted(maps.Keys(s.GetMeta().GetNodes())), inactive)
		}
		leader := ShardOf(s, p.GetShard()).GetLeader()
		noMajority := leader == "" && len(lost) > 0 && 2*len(lost) >= len(p.GetReplicas())
		switch {
		case noMajority && !isPlacedOn(p, node):
			left--
		case noMajority:
			blocked = fmt.Errorf("shard %d has no leader, because too many of its replicas are down (%s)", p.GetShard(), strings.Join(lost, ", "))
		case leader != "" && leader != node && isPlacedOn(p, node) && mayTransfer(ShardOf(s, p.GetShard()), s.GetMeta()):
			left++
		case leader == node && len(successors) > 0 && !slices.ContainsFunc(successors, up):
			blocked = fmt.Errorf("every active node that could lead shard %d is down (%s)", p.GetShard(), strings.Join(successors, ", "))
		}
	}
	if blocked != nil {
		blocked = fmt.Errorf("the drain of %s cannot finish: %w; it continues in the background once they are started again", node, blocked)
	}
	return left, blocked
}

// mayTransfer reports whether a shard's leadership may still be on its way to a node that the meta state has
// since marked as draining.
func mayTransfer(shard *nodev1.ShardStatus, meta *nodev1.MetaState) bool {
	return !shard.GetByLeader() || shard.ReconciledVersion != nil && shard.GetReconciledVersion() < meta.GetVersion()
}

// HoldsOf counts the Raft groups (the shards and the meta group) in which a node may still have a replica. A
// shard is counted until its leader reports that the node has left. Absence from the placement is not enough,
// because a node keeps voting until its group removes it. A follower's report is not enough either, because
// it may be outdated.
func HoldsOf(s *nodev1.StatusResponse, node string) int {
	n := 0
	for _, p := range s.GetMeta().GetShards() {
		if sh := ShardOf(s, p.GetShard()); isPlacedOn(p, node) || !sh.GetByLeader() || mayBeIn(sh.GetVoters(), sh.GetLearners(), node) {
			n++
		}
	}
	if mayBeIn(s.GetMetaVoters(), s.GetMetaLearners(), node) {
		n++
	}
	return n
}

// IsGone reports whether a node is removed and down, and not known to be in any group.
func IsGone(s *nodev1.StatusResponse, node string) bool {
	holds := func(p *nodev1.ShardPlacement) bool {
		sh := ShardOf(s, p.GetShard())
		return isPlacedOn(p, node) || slices.Contains(slices.Concat(sh.GetVoters(), sh.GetLearners()), node)
	}
	return s.GetMeta().GetNodes()[node].GetState() == nodev1.NodeEntry_REMOVED && !MemberOf(s, node).GetAlive() &&
		!slices.ContainsFunc(s.GetMeta().GetShards(), holds) && !slices.Contains(slices.Concat(s.GetMetaVoters(), s.GetMetaLearners()), node)
}

// PlacedOn returns the nodes on which a shard's replicas are placed.
func PlacedOn(p *nodev1.ShardPlacement) (nodes []string) {
	for _, r := range p.GetReplicas() {
		nodes = append(nodes, r.GetNode())
	}
	return nodes
}

func isPlacedOn(p *nodev1.ShardPlacement, node string) bool {
	return slices.Contains(PlacedOn(p), node)
}

// mayBeIn reports whether a node is, or may be, in a group. An empty list of voters means unknown.
func mayBeIn(voters, learners []string, node string) bool {
	return len(voters) == 0 || slices.Contains(voters, node) || slices.Contains(learners, node)
}

// ShardOf returns the status of one shard, or nil.
func ShardOf(s *nodev1.StatusResponse, shard uint32) *nodev1.ShardStatus {
	return find(s.GetShards(), func(sh *nodev1.ShardStatus) bool { return sh.GetShard() == shard })
}

// MemberOf returns what gossip says about a node, or nil.
func MemberOf(s *nodev1.StatusResponse, node string) *nodev1.MemberStatus {
	return find(s.GetMembers(), func(m *nodev1.MemberStatus) bool { return m.GetName() == node })
}

// find returns the first element that matches, or nil.
func find[T any](list []*T, matches func(*T) bool) *T {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i]
	}
	return nil
}

// LeadersSettled reports whether every shard is led by its preferred node. In a new cluster, that
// takes a few seconds longer than readiness.
func LeadersSettled(s *nodev1.StatusResponse) bool {
	for _, p := range s.GetMeta().GetShards() {
		if p.GetPreferred() != "" && ShardOf(s, p.GetShard()).GetLeader() != p.GetPreferred() {
			return false
		}
	}
	return true
}

// Move describes the move of a shard's replica to another node. If From is empty, only the leadership moves.
type Move struct {
	Shard    uint32
	From, To string
}

// Planned reports whether the placement still assigns the replica or the leadership to the move's target. For
// a replica, the placement must also no longer list the node that it moves from.
func (c Move) Planned(s *nodev1.StatusResponse) bool {
	p := find(s.GetMeta().GetShards(), func(p *nodev1.ShardPlacement) bool { return p.GetShard() == c.Shard })
	if c.From == "" {
		return p.GetPreferred() == c.To
	}
	return isPlacedOn(p, c.To) && !isPlacedOn(p, c.From)
}

// StepsLeft returns how many steps of the move remain, given the shard's current status. Moving a replica
// takes two steps: promoting the new replica and removing the old one. Transferring the leadership takes one.
func (c Move) StepsLeft(now *nodev1.ShardStatus) int {
	if c.From == "" {
		if now.GetLeader() == c.To {
			return 0
		}
		return 1
	}
	steps := 2
	if !now.GetByLeader() {
		return steps
	}
	if slices.Contains(now.GetVoters(), c.To) {
		steps--
	}
	if !mayBeIn(now.GetVoters(), now.GetLearners(), c.From) {
		steps--
	}
	return steps
}
