package node

import (
	"context"
	"fmt"
	"time"

	"writ/base/format"
	"writ/internal/node/localnode"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/shardmap"
)

// watchGossip notifies the node's components of changes to members and leaders, and stops the node if gossip
// fails.
func (n *Node) watchGossip(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case err := <-n.local.Gossip.Failed():
			n.trackTwin()
			n.check(err)
			return
		case <-n.local.Gossip.Changed():
			n.routesChanged()
		case <-tick.C:
		}
		n.trackTwin()
	}
}

// routesChanged signals that a shard's leader or a node's address may have changed. It immediately wakes the
// calls that are waiting for a leader, and asks spreadRoutes to wake the background components.
func (n *Node) routesChanged() {
	n.router.Wake()
	select {
	case n.routesDue <- struct{}{}:
	default:
	}
}

// gatherRoutes is the minimum interval at which spreadRoutes tells the background components that routes have
// changed. Each time, they iterate over all shards, so the interval batches the many leader changes that
// follow a node's failure.
const gatherRoutes = 20 * time.Millisecond

// spreadRoutes wakes the background components after routes have changed. It reacts to the first change at
// once, and batches those that follow.
func (n *Node) spreadRoutes(ctx context.Context, p *localnode.Parts) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.routesDue:
		}
		n.healthDue.Reset(0)
		p.Runtime.RoutesChanged()
		n.catalog.Poke()
		p.Agent.Poke()
		select {
		case <-ctx.Done():
			return
		case <-time.After(gatherRoutes):
		}
	}
}

// These are the intervals at which the gRPC health status is refreshed. A loss of readiness is usually
// noticed sooner, because it comes with a change of shard leaders, which triggers a refresh at once.
const (
	unreadyCheck = 100 * time.Millisecond
	readyCheck   = time.Second
)

// These are the service names for gRPC health checks. A probe sends the empty name by default, and that name
// reports liveness, like healthAlive. If it reported readiness, a default liveness probe would restart any
// node that is not ready. Such a restart cannot restore a lost quorum, and interrupts replicas that are
// catching up.
const (
	healthAlive = "liveness"
	healthStart = "startup"
	healthReady = "readiness"
)

// syncHealth keeps the gRPC health service consistent with the HTTP health endpoints.
func (n *Node) syncHealth(ctx context.Context) {
	for {
		n.healthDue.Reset(readyCheck)
		if !n.publishHealth() {
			n.healthDue.Reset(unreadyCheck)
		}
		select {
		case <-ctx.Done():
			return
		case <-n.healthDue.C:
		}
	}
}

// publishHealth updates the gRPC health service, and reports whether the node is ready. The gRPC health
// protocol cannot say why a node is not ready; /readyz does.
func (n *Node) publishHealth() (ready bool) {
	r := n.Readiness()
	n.server.SetServing("", !n.local.NeedsRestart())
	n.server.SetServing(healthAlive, !n.local.NeedsRestart())
	n.server.SetServing(healthStart, n.local.Parts() != nil)
	n.server.SetServing(healthReady, r.Ready)
	n.server.SetServing(writv1.EntityService_ServiceDesc.ServiceName, r.Ready)
	// Report a shard that has split as serving if all its descendants are serving. Probes that name the old
	// shard then keep working.
	shards, serving := n.local.Table.Map(), map[uint32]bool{}
	for _, shard := range shards.Shards() {
		for at, ok := shard, true; ok; at, ok = shards.Tree().Parent(at) {
			all, seen := serving[at]
			serving[at] = (all || !seen) && r.Shards[shard] == ""
		}
	}
	for shard, ok := range serving {
		n.server.SetServing(fmt.Sprintf("shard/%d", shard), ok)
	}
	return r.Ready
}

// AwaitReady waits until this node is ready and every shard has a leader.
func (n *Node) AwaitReady(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if n.Readiness().Ready && n.local.AllLed() {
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

// Readiness says whether the node is ready, and if not why.
func (n *Node) Readiness() Readiness { return Readiness(n.local.Readiness()) }

// LeadersSettled reports whether this node sees every shard led by its preferred node. Until then, leaderships still move.
func (n *Node) LeadersSettled() bool { return n.local.LeadersSettled() }

// RaiseFormat makes one attempt at what "writ cluster upgrade" does, and reports whether this node now writes the newest
// format. It needs no token. Only the meta group's leader can raise the format, so call it on every node.
func (n *Node) RaiseFormat(ctx context.Context) bool {
	if p := n.local.Parts(); p != nil && n.local.ActiveFormat() < format.Max {
		_, _, _ = p.Controller.Upgrade(ctx) // the result tells whether it has worked
	}
	return n.local.ActiveFormat() >= format.Max
}

// InitialShards returns the number of shards with which the cluster was formed, or 0 if the node has not joined it yet.
func (n *Node) InitialShards() int {
	if p := n.local.Parts(); p != nil {
		return int(shardmap.Tree(p.Meta.State()))
	}
	return 0
}
