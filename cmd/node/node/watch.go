package node

import (
	"context"
	"fmt"
	"time"

	writv1 "writ/proto/writ/v1"
)

// watchGossip passes news of members and leaders on.
func (n *Node) watchGossip(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case err := <-n.local.Gossip.Failed():
			n.check(err)
			return
		case <-n.local.Gossip.Changed():
			n.routesChanged()
		}
	}
}

// routesChanged wakes whoever waits for a leader: calls at once, and the others through spreadRoutes.
func (n *Node) routesChanged() {
	n.router.Wake()
	select {
	case n.routesDue <- struct{}{}:
	default:
	}
}

// gatherRoutes is the least time between two wake-ups of the parts that walk over their shards.
// When a node fails, all of its shards get new leaders within moments.
const gatherRoutes = 20 * time.Millisecond

// spreadRoutes passes the first change on at once, and those that follow it together.
func (n *Node) spreadRoutes(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.routesDue:
		}
		n.healthDue.Reset(0)
		if p := n.local.Parts(); p != nil {
			p.Runtime.RoutesChanged()
			n.catalog.Poke()
			p.Agent.Poke()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(gatherRoutes):
		}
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

// syncHealth keeps the gRPC health service in step with what HTTP says.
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

// publishHealth names no reasons: the protocol has no room for them, /readyz does.
func (n *Node) publishHealth() (ready bool) {
	r := n.Readiness()
	n.server.SetServing("", !n.local.NeedsRestart())
	n.server.SetServing(healthAlive, !n.local.NeedsRestart())
	n.server.SetServing(healthStart, n.local.Parts() != nil)
	n.server.SetServing(healthReady, r.Ready)
	n.server.SetServing(writv1.EntityService_ServiceDesc.ServiceName, r.Ready)
	// A shard that has split stands for its descendants, so that probes that name it keep working.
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
