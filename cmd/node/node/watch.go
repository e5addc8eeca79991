package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
)

// watchGossip passes news of members and leaders on.
func (n *Node) watchGossip(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case err := <-n.gossip.Failed():
			n.check(err)
			return
		case <-n.gossip.Changed():
			n.routesChanged()
		}
	}
}

// routesChanged wakes whoever waits for a leader.
func (n *Node) routesChanged() {
	n.router.Wake()
	n.healthDue.Reset(0)
	if p := n.parts(); p != nil {
		p.runtime.RoutesChanged()
		n.catalog.Poke()
		p.agent.Poke()
	}
}

// The paces at which the gRPC health follows readiness. What ends readiness mostly changes
// the routes, and is then told at once.
const (
	unreadyCheck = 100 * time.Millisecond
	readyCheck   = time.Second
)

// The names under which gRPC health tells liveness, startup and readiness apart;
// shardName tells a shard. "" is what a probe asks that names none, and the usual
// example of a liveness probe names none: it stands for liveness, for a restart
// cures no lost quorum and would interrupt a replica that is being refilled.
const (
	healthAlive = "liveness"
	healthStart = "startup"
	healthReady = "readiness"
)

// keepServing keeps the gRPC health service in step with what HTTP says.
func (n *Node) keepServing(ctx context.Context) {
	for {
		n.healthDue.Reset(readyCheck)
		if !n.sayHealth() {
			n.healthDue.Reset(unreadyCheck)
		}
		select {
		case <-ctx.Done():
			return
		case <-n.healthDue.C:
		}
	}
}

// sayHealth names no reasons: the protocol has no room for them, /readyz does.
func (n *Node) sayHealth() (ready bool) {
	r := n.Readiness()
	n.server.SetServing("", !n.needsRestart())
	n.server.SetServing(healthAlive, !n.needsRestart())
	n.server.SetServing(healthStart, n.parts() != nil)
	n.server.SetServing(healthReady, r.Ready)
	n.server.SetServing(writv1.EntityService_ServiceDesc.ServiceName, r.Ready)
	for shard := range n.table.Shards() {
		n.server.SetServing(fmt.Sprintf("shard/%d", shard), r.Shards[shard] == "")
	}
	return r.Ready
}

// AwaitReady waits until this node is ready and every shard has a leader.
func (n *Node) AwaitReady(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if n.Readiness().Ready && n.allLed() {
			return nil
		}
		select {
		case err := <-n.failed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// allLed reports whether every shard has a known leader, and those led here
// have their leadership.
func (n *Node) allLed() bool {
	p := n.parts()
	if p == nil {
		return false
	}
	for shard := range n.table.Shards() {
		leader, _ := n.table.Leader(shard)
		if leader == "" {
			return false
		}
		if r := p.host.Replica(shard); leader == n.cfg.ID && (r == nil || r.Leadership() == nil) {
			return false
		}
	}
	return true
}

// Readiness says whether the node is ready, and if not why.
func (n *Node) Readiness() Readiness {
	r := n.unready()
	r.Ready = len(r.Reasons)+len(r.Shards) == 0
	return r
}

// unready collects the reasons.
func (n *Node) unready() Readiness {
	r := Readiness{Node: n.cfg.ID, Reasons: map[string]string{}, Shards: map[uint32]string{}}
	if n.draining.Load() {
		r.Reasons["node"] = "stopping"
	}
	if reason := n.disk.Reason(); reason != "" {
		r.Reasons["disk"] = reason
	}
	if reason := n.splitBrain(); reason != "" {
		r.Reasons["cluster"] = reason
	}
	p := n.parts()
	if reason := n.gossip.CutOff(n.needed(p)); reason != "" {
		r.Reasons["gossip"] = reason
	}
	if p == nil {
		part := "formation"
		if _, _, lost := n.identity.Loss(); lost {
			part = "memory"
		}
		r.Reasons[part] = "starting"
		if state := n.formation.State(); state != "" {
			r.Reasons[part] = state
		}
		return r
	}
	if ok, reason := p.meta.Ready(); !ok {
		r.Reasons["meta"] = reason
	}
	if reason := p.agent.Refused(); reason != "" {
		r.Reasons["registry"] = reason
	}
	placed := p.meta.State().GetShards()
	if len(placed) == 0 {
		r.Reasons["placement"] = "no shards are placed yet"
		if state := p.agent.State(); state != "" {
			r.Reasons["placement"] = state
		}
	}
	for _, place := range placed {
		if reason := n.shardReason(p, place); reason != "" {
			r.Shards[place.GetShard()] = reason
		}
	}
	return r
}

// needed are the nodes that this one must find by gossip. Its replicas do not show
// whether it does: their leaders connect to them.
func (n *Node) needed(p *parts) (leaders, voters []string) {
	if p == nil {
		return nil, nil
	}
	for shard := range n.table.Shards() {
		leader, _ := n.table.Leader(shard)
		leaders = append(leaders, leader)
	}
	servers, _ := p.meta.Members()
	return append(leaders, p.meta.Leader()), serverNodes(servers)
}

// splitBrain names another cluster under this cluster's name, "" for none. What a
// client writes to one of them the other does not know, its idempotency keys
// neither. Which of the two is the stray nobody can know, but one that has fewer
// nodes must not take the other one down.
func (n *Node) splitBrain() string {
	self, own := n.gossip.Self().ClusterID, 0
	for _, m := range n.gossip.Members() {
		if m.Alive && m.ClusterID == self {
			own++
		}
	}
	strangers := n.gossip.ForeignNodes()
	for _, id := range slices.Sorted(maps.Keys(strangers)) {
		if names := strangers[id]; len(names) >= own && !cluster.Replaces(self, id) {
			return fmt.Sprintf("this node belongs to cluster %s, and %s, under the same name, to cluster %s: keep one cluster, and start the nodes of the other on empty directories with --join", self, strings.Join(names, ", "), id)
		}
	}
	return ""
}

// shardReason says why a shard is not served from here, "" if it is or if this
// node has no part in it.
func (n *Node) shardReason(p *parts, place *nodev1.ShardPlacement) string {
	if r := p.host.Replica(place.GetShard()); r != nil {
		_, reason := r.Ready()
		voters, _ := r.Members()
		return cmp.Or(reason, p.spreading(place.GetShard(), len(voters)))
	}
	for _, r := range place.GetReplicas() {
		switch {
		case r.GetNode() != n.cfg.ID:
		case r.GetIncarnation() == n.identity.Incarnation():
			return "the replica is not open yet"
		default:
			// Whoever restarts nodes one by one must wait: until then the group is
			// one voter short, and the next loss may be one too many.
			return "the replica was lost with this node's former disk and is not replaced yet"
		}
	}
	return ""
}
