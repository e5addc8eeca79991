package localnode

import (
	"maps"
	"slices"
	"sync"
	"time"

	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// A node that is ready stays so for electionGrace while a group changes its leader, and for splitGrace while the
// children of a split start. Both happen on all of a shard's nodes at once, and calls wait for them. A load
// balancer would otherwise drop those nodes together.
const (
	electionGrace = 4 * time.Second
	splitGrace    = 15 * time.Second
)

// readyHistory remembers what was ready, to tell a routine change from a failure or a start. It relies on readiness
// being checked every second.
type readyHistory struct {
	mu     sync.Mutex
	node   bool                 // the result of the last check
	meta   time.Time            // when the meta group's replica was last ready
	shards map[uint32]time.Time // when each local replica was last ready
}

// excuseRoutine removes the reasons that come from a change of leader or a split. It returns the number of remaining
// shards that are only moving to or from this node. The caller holds n.wasReady.mu.
func (n *Node) excuseRoutine(p *Parts, placed []*nodev1.ShardPlacement, r *Readiness) (moving int) {
	h, now := &n.wasReady, time.Now()
	if h.shards == nil {
		h.shards = map[uint32]time.Time{}
	}
	maps.DeleteFunc(h.shards, func(_ uint32, at time.Time) bool { return now.Sub(at) > splitGrace })
	if reason := r.Reasons["meta"]; reason == "" {
		h.meta = now
	} else if h.node && reason == replica.NoLeader && now.Sub(h.meta) < electionGrace {
		delete(r.Reasons, "meta")
	}
	for _, place := range placed {
		shard := place.GetShard()
		local, reason := p.Host.Replica(shard), r.Shards[shard]
		if reason == "" && local != nil {
			h.shards[shard] = now
		}
		if reason == "" || !h.node || !healthy(p, shard) || n.lostMajority(p, place) {
			continue
		}
		parent, isChild := n.Table.Map().Tree().Parent(shard)
		switch last := h.shards[shard]; {
		case reason == replica.NoLeader && now.Sub(last) < electionGrace, last.IsZero() && isChild && !h.shards[parent].IsZero():
			delete(r.Shards, shard)
		case len(h.shards) > 0 && !p.Restore().GetPaused() && n.moves(local, place):
			moving++
		}
	}
	return moving
}

// healthy reports whether nothing has gone wrong with a shard's local replica, which need not exist yet.
func healthy(p *Parts, shard uint32) bool {
	if r := p.Host.Replica(shard); r != nil {
		if state := r.Status().State; state != replica.Serving && state != replica.Opening {
			return false
		}
	}
	return p.Replicas.Unopened(shard) == ""
}

// moves reports whether a replica, which may be nil, is leaving this node or has no vote yet. The planner makes such
// moves by itself, for example after a split.
func (n *Node) moves(local *replica.Replica, place *nodev1.ShardPlacement) bool {
	if local == nil {
		return n.MissingChild(place.GetShard()) == ""
	}
	voters, _ := local.Members()
	return !slices.Contains(voters, local.Server()) ||
		!slices.ContainsFunc(place.GetReplicas(), func(r *nodev1.ReplicaPlacement) bool { return r.GetNode() == n.ID })
}
