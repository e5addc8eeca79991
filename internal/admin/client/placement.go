package client

import (
	"slices"

	nodev1 "writ/proto/writ/node/v1"
)

// LeadsOf counts the shards that a node may still lead: all except those known to have another leader.
func LeadsOf(s *nodev1.StatusResponse, node string) int {
	n := 0
	for _, p := range s.GetMeta().GetShards() {
		if leader := ShardOf(s, p.GetShard()).GetLeader(); leader == "" || leader == node {
			n++
		}
	}
	return n
}

// HoldsOf counts the shards, and the meta group, of which a node may still hold a replica. The
// placement alone proves nothing, because a node keeps voting until its group removes it. Nor does
// a group configuration that did not come from the leader, because it may be outdated.
func HoldsOf(s *nodev1.StatusResponse, node string) int {
	n := 0
	for _, p := range s.GetMeta().GetShards() {
		if sh := ShardOf(s, p.GetShard()); placedOn(p, node) || !sh.GetByLeader() || mayBeIn(sh.GetVoters(), sh.GetLearners(), node) {
			n++
		}
	}
	if mayBeIn(s.GetMetaVoters(), s.GetMetaLearners(), node) {
		n++
	}
	return n
}

func placedOn(p *nodev1.ShardPlacement, node string) bool {
	return slices.ContainsFunc(p.GetReplicas(), func(r *nodev1.ReplicaPlacement) bool { return r.GetNode() == node })
}

// mayBeIn reports whether a node is, or may be, in a group. An empty list of voters means unknown.
func mayBeIn(voters, learners []string, node string) bool {
	return len(voters) == 0 || slices.Contains(voters, node) || slices.Contains(learners, node)
}

// ShardOf is the status of one shard, or nil.
func ShardOf(s *nodev1.StatusResponse, shard uint32) *nodev1.ShardStatus {
	for _, sh := range s.GetShards() {
		if sh.GetShard() == shard {
			return sh
		}
	}
	return nil
}

// Move moves a replica of a shard to another node. If From is empty, only the leadership moves.
type Move struct {
	Shard    uint32
	From, To string
}

// Planned reports whether the placement still contains the move.
func (c Move) Planned(s *nodev1.StatusResponse) bool {
	for _, p := range s.GetMeta().GetShards() {
		if p.GetShard() != c.Shard {
			continue
		}
		if c.From == "" {
			return p.GetPreferred() == c.To
		}
		return placedOn(p, c.To) && !placedOn(p, c.From)
	}
	return false
}

// StepsLeft counts what remains: promoting the new replica and removing the old one, or
// transferring the leadership.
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
