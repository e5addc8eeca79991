package cluster

import (
	"cmp"
	"slices"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// provenAfter is how long the other replicas must have stayed healthy before a failing one is replaced. It covers
// several flushes, because a bug may strike them only when they write what they have applied.
const provenAfter = 15 * time.Second

// failingReplica identifies a replica together with the state of its disk. The wait begins again when the disk returns,
// so that the replica can return too.
type failingReplica struct {
	generation uint64
	writable   bool
}

// findFailing marks at most one replica on each node as broken, of those that keep failing. Their data may be intact, so an
// outage of a volume must not cost all of them: the next one waits until the node's new replicas have their votes.
func (o *observer) findFailing(state *nodev1.MetaState, seen *observation, grace time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.dispensable
	o.dispensable = map[failingReplica]time.Time{}
	chosen := map[string]bool{}
	for _, place := range state.GetShards() {
		taken := false
		for _, r := range place.GetReplicas() {
			if !seen.canSpare(place, r) {
				continue
			}
			node, generation := r.GetNode(), r.GetGeneration()
			key := failingReplica{generation, seen.writable[node]}
			o.dispensable[key] = cmp.Or(before[key], time.Now())
			if taken || chosen[node] || time.Since(o.dispensable[key]) < provenAfter || seen.mustWait(state, place, r) {
				continue
			}
			taken = true
			chosen[node] = true
			seen.broken[generation] = true
			// A replacement in place begins by deleting the replica. On another node, it ends with that.
			if !seen.writable[node] {
				seen.sick[node] = true
			}
			o.note(site{node, place.GetShard()}, generation, grace)
		}
	}
}

// canSpare reports whether a replica keeps failing, beside a healthy majority that has applied the entry at which it fails.
func (seen *observation) canSpare(place *nodev1.ShardPlacement, r *nodev1.ReplicaPlacement) bool {
	own, leader := seen.report(r.GetNode(), place.GetShard()), seen.leader(place.GetShard())
	if own.GetFailingIndex() == 0 || own.GetReplicaGeneration() != r.GetGeneration() {
		return false
	}
	healthy := 0
	for _, node := range leader.GetVoters() {
		peer := seen.report(node, place.GetShard())
		if peer.GetState() == stateServing && peer.GetLeader() == leader.GetLeader() && peer.GetAppliedIndex() >= own.GetFailingIndex() {
			healthy++
		}
	}
	return 2*healthy > len(leader.GetVoters())
}

// mustWait reports whether a voter's shard or node has a new replica that is not complete yet.
func (seen *observation) mustWait(state *nodev1.MetaState, place *nodev1.ShardPlacement, r *nodev1.ReplicaPlacement) bool {
	if seen.joining(place, r) {
		return false
	}
	for _, p := range state.GetShards() {
		for _, other := range p.GetReplicas() {
			if (p == place || other.GetNode() == r.GetNode()) && seen.joining(p, other) {
				return true
			}
		}
	}
	return false
}

// joining reports whether a placed replica is known to have no vote yet.
func (seen *observation) joining(place *nodev1.ShardPlacement, r *nodev1.ReplicaPlacement) bool {
	own, leader := seen.report(r.GetNode(), place.GetShard()), seen.leader(place.GetShard())
	return own != nil && own.GetReplicaGeneration() != r.GetGeneration() || leader != nil && !slices.Contains(leader.GetVoters(), r.GetNode())
}
