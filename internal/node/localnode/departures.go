package localnode

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// A leader that loses its quorum still logs attempts until it notices. They are never sent, but commit after the restart,
// and are then in doubt. So it starts none while its quorum depends on a voter that has announced its stop.

const (
	// departureTime is how long an announcement counts. The node has exited long before, and its leaders have noticed.
	departureTime = time.Minute
	// probeLag is how long the mesh may take to notice that a node is back.
	probeLag = 3 * time.Second
)

// departures holds the other nodes that have announced their stop. It is safe for concurrent use.
type departures struct {
	count atomic.Int32 // the length of announced
	// held has the numbers of the shards that a stop has stranded, until they have a quorum again.
	held sync.Map

	mu                  sync.Mutex
	announced, returned map[string]time.Time
	// These call awaitReturn and awaitQuorum in the background. They are nil unless WatchDepartures runs.
	watch      func(node string)
	watchShard func(shard uint32)
}

// WatchDepartures notices the return of the nodes that announce their stop, until ctx ends.
func (n *Node) WatchDepartures(ctx context.Context, ask AskAttempts) {
	d := &n.departures
	var watching sync.WaitGroup
	defer watching.Wait()
	d.mu.Lock()
	d.announced, d.returned = map[string]time.Time{}, map[string]time.Time{}
	d.watch = func(node string) { watching.Go(func() { n.awaitReturn(ctx, node, ask) }) }
	d.watchShard = func(shard uint32) { watching.Go(func() { n.Parts().awaitQuorum(ctx, shard) }) }
	d.mu.Unlock()
	<-ctx.Done()
	d.mu.Lock()
	d.watch, d.watchShard = nil, nil
	d.mu.Unlock()
}

// announce notes a node's stop.
func (d *departures) announce(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.watch == nil {
		return
	}
	if d.announced[node].IsZero() {
		d.watch(node)
	}
	d.announced[node] = time.Now()
	d.count.Store(int32(len(d.announced)))
}

// hold notes that a shard is stranded.
func (d *departures) hold(shard uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.watchShard == nil {
		return
	}
	if _, known := d.held.LoadOrStore(shard, true); !known {
		d.watchShard(shard)
	}
}

// end forgets a stop if it is old, or if its node was seen running after it. It reports whether it has.
func (d *departures) end(node string, seenRunning time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if at := d.announced[node]; seenRunning.After(at) {
		d.returned[node] = seenRunning
	} else if time.Since(at) < departureTime {
		return false
	}
	delete(d.announced, node)
	d.count.Store(int32(len(d.announced)))
	return true
}

func (d *departures) status(node string) (stopping, justBack bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.announced[node].IsZero(), time.Since(d.returned[node]) < probeLag
}

// HoldForStop notes that another node is stopping, and returns this node's attempts. No others will begin in the shards
// that the answer names as held, until that node or another replica is back. The answer also names the shards whose replicas
// this node has yet to open, so that the other one keeps voting meanwhile.
func (p *Parts) HoldForStop(ctx context.Context, node string) (*nodev1.OwnAttemptsResponse, error) {
	n := p.node
	if n.Table.Map().Len() == 0 {
		return nil, model.Errorf(model.NotExecuted, "node %s is starting", n.ID)
	}
	if p.Meta.State().GetNodes()[node] == nil {
		return n.OwnAttempts(), nil
	}
	n.departures.announce(node)
	held := slices.DeleteFunc(slices.Clone(n.Table.Map().Shards()), func(shard uint32) bool { return !p.awaitsReplica(shard) })
	for _, r := range p.Host.Replicas() {
		if p.Stranded(r.Shard()) {
			n.departures.hold(r.Shard())
			held = append(held, r.Shard())
			p.Runtime.AwaitSinkDecisions(ctx, r.Shard())
		}
	}
	res := n.OwnAttempts()
	res.CanHold, res.HeldShards = true, held
	return res, ctx.Err()
}

// awaitsReplica reports whether this node should have a replica of a shard, and has not opened it.
func (p *Parts) awaitsReplica(shard uint32) bool {
	if r := p.Host.Replica(shard); r != nil {
		return r.Status().State == replica.Opening
	}
	return slices.Contains(p.node.Table.Replicas(shard), p.node.ID)
}

// awaitQuorum ends the hold of a shard once a quorum has answered its leader. That a voter's node is back proves too
// little: its replica opens later, and the leader may step down before that.
func (p *Parts) awaitQuorum(ctx context.Context, shard uint32) {
	defer p.node.departures.held.Delete(shard)
	for syncutil.Sleep(ctx, stopPoll) {
		if !p.dependsOnStop(shard) && !p.leadsWithoutQuorum(ctx, shard) {
			return
		}
	}
}

// leadsWithoutQuorum reports whether this node leads a shard, and fails to have that confirmed.
func (p *Parts) leadsWithoutQuorum(ctx context.Context, shard uint32) bool {
	r := p.Host.Replica(shard)
	if r == nil {
		return false
	}
	leadership := r.Leadership()
	if leadership == nil {
		return false
	}
	confirmed := make(chan error, 1)
	leadership.Barrier(func(err error) { confirmed <- err })
	select {
	case err := <-confirmed:
		return err != nil
	case <-ctx.Done():
		return true
	}
}

// awaitReturn ends a node's departure once it runs again. Gossip shows that before a connection does, unless it has missed
// the exit.
func (n *Node) awaitReturn(ctx context.Context, node string, ask AskAttempts) {
	for exited := false; syncutil.Sleep(ctx, stopPoll); {
		asked := time.Now()
		var seenRunning time.Time
		if !n.Alive(node) {
			exited = true
		} else if exited || n.runsOn(ctx, node, ask) {
			exited = false
			seenRunning = asked
		}
		if n.departures.end(node, seenRunning) {
			return
		}
	}
}

// runsOn reports whether another node answers that it is not stopping.
func (n *Node) runsOn(ctx context.Context, node string, ask AskAttempts) bool {
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
	defer cancel()
	res, err := ask(ctx, node, &nodev1.OwnAttemptsRequest{ClusterId: n.ClusterID()})
	return err == nil && !res.GetStopping()
}

// HeldByStop reports whether a shard must start no calls on this node because of a planned stop.
func (p *Parts) HeldByStop(shard uint32) bool { return p.node.Stopping() || p.Stranded(shard) }

// Stranded reports whether a planned stop takes a shard's quorum, or has taken it.
func (p *Parts) Stranded(shard uint32) bool {
	_, held := p.node.departures.held.Load(shard)
	return held || p.dependsOnStop(shard)
}

// dependsOnStop reports whether one of a shard's voters is stopping, and those that stay are no quorum.
func (p *Parts) dependsOnStop(shard uint32) bool {
	n := p.node
	if !n.Stopping() && n.departures.count.Load() == 0 {
		return false
	}
	r := p.Host.Replica(shard)
	if r == nil {
		return false
	}
	voters := r.Status().Voters
	staying, leaving := 0, 0
	for _, voter := range voters {
		switch stopping, justBack := n.departures.status(voter.Node); {
		case stopping, voter.Node == n.ID && n.Stopping():
			leaving++
		case justBack, n.Alive(voter.Node) && !n.Mesh.Unreachable(voter.Node, nodev1.Link_RAFT):
			staying++
		}
	}
	return leaving > 0 && staying <= len(voters)/2
}
