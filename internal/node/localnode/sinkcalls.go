package localnode

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"writ/connectors"
	"writ/internal/base/util/pause"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// This file lets a shard's calls to sinks finish before its leadership ends on purpose. An interrupted call would be
// in doubt. The shard serves commands meanwhile.

const (
	// These are the times after which running calls are interrupted: by a node that is slow or unfit, and by a drain
	// or a split. Balancing never interrupts a call.
	urgentPatience  = 5 * time.Second
	plannedPatience = 10 * time.Minute
	// firstHold is how long new calls are held back at first. It suffices for calls with the default timeout.
	firstHold = connectors.DefaultTimeout + 5*time.Second
	// briefHold is how long a transfer itself waits for calls. It delays the node's other changes of placement.
	briefHold = 50 * time.Millisecond
	// moveLease is how long a postponed transfer holds calls back after it was last asked for.
	moveLease = 10 * time.Second
)

// quiesce returns when a shard has no running calls or ctx ends, and holds new calls back until release is called.
// So that one long call does not stop all others, it lets them run between holds, which double in length.
func (p *Parts) quiesce(ctx context.Context, shard uint32) (running int, release func()) {
	for hold := firstHold; ; hold *= 2 {
		running, release = p.holdCalls(ctx, shard, hold)
		if running == 0 || ctx.Err() != nil {
			return running, release
		}
		release()
		pause.For(ctx, hold)
	}
}

func (p *Parts) holdCalls(ctx context.Context, shard uint32, wait time.Duration) (running int, release func()) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return p.Runtime.HoldSinkCalls(ctx, shard)
}

func (p *Parts) logInterrupted(by string, shard uint32, calls int) {
	if calls > 0 {
		p.node.Log.Warn(by+" interrupts calls to sinks that have not been answered", slog.Uint64("shard", uint64(shard)), slog.Int("calls", calls))
	}
}

// BeforeSeal waits for a shard's running calls, and holds new ones back until release is called.
func (p *Parts) BeforeSeal(ctx context.Context, shard uint32) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, plannedPatience)
	defer cancel()
	running, release := p.quiesce(ctx, shard)
	p.logInterrupted("a split", shard, running)
	return release
}

// FinishSinkCalls keeps a stopping node from starting calls, and waits until the running ones or ctx have ended.
func (n *Node) FinishSinkCalls(ctx context.Context) {
	p := n.Parts()
	if p == nil {
		return
	}
	var wg sync.WaitGroup
	for _, r := range p.Host.Replicas() {
		wg.Go(func() {
			running, _ := p.Runtime.HoldSinkCalls(ctx, r.Shard()) // the hold lasts until the node exits
			p.logInterrupted("the stop", r.Shard(), running)
		})
	}
	wg.Wait()
}

// patientGroup is a shard's Raft group, whose transfers of leadership wait for the shard's calls.
type patientGroup struct {
	*replica.Replica
	replicas *Replicas
}

// move is a postponed transfer of leadership.
type move struct {
	since  time.Time
	lease  *time.Timer
	cancel context.CancelFunc
}

// TransferLeadership implements cluster.Group.
func (g patientGroup) TransferLeadership(ctx context.Context, to string) error {
	if g.Status().Lag >= cluster.BehindAfter { // it could not record the results of its calls
		return g.Replica.TransferLeadership(ctx, to)
	}
	p := g.replicas.parts
	running, release := p.holdCalls(ctx, g.Shard(), briefHold)
	defer release()
	if leadership := g.Leadership(); running > 0 && leadership != nil && !p.mustInterrupt(g.postpone(leadership)) {
		return cluster.ErrPostponed
	}
	g.replicas.mu.Lock()
	if m := g.replicas.moves[g.Shard()]; m != nil {
		m.cancel()
	}
	g.replicas.mu.Unlock()
	p.logInterrupted("a transfer of leadership", g.Shard(), running)
	return g.Replica.TransferLeadership(ctx, to)
}

// postpone quiesces the shard in the background, and then has the transfer tried again. It returns how long the
// transfer has waited.
func (g patientGroup) postpone(leadership *replica.Leadership) time.Duration {
	r, shard := g.replicas, g.Shard()
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.moves[shard]; m != nil {
		m.lease.Reset(moveLease)
		return time.Since(m.since)
	}
	r.parts.node.Log.Info("a transfer of leadership waits for calls to sinks", slog.Uint64("shard", uint64(shard)))
	ctx, cancel := context.WithCancel(leadership.Context())
	m := &move{since: time.Now(), lease: time.AfterFunc(moveLease, cancel), cancel: cancel}
	r.moves[shard] = m
	go func() { // it ends with the leadership at the latest
		_, release := r.parts.quiesce(ctx, shard)
		r.parts.Agent.Poke()
		<-ctx.Done()
		release()
		r.mu.Lock()
		defer r.mu.Unlock()
		m.lease.Stop()
		delete(r.moves, shard)
	}()
	return 0
}

// mustInterrupt reports whether a transfer that has waited for the given time cannot wait any longer.
func (p *Parts) mustInterrupt(waited time.Duration) bool {
	switch unfit, _ := p.unfitToLead(); {
	case unfit == stateStopping: // the stop has its own limit
		return false
	case unfit != "" || p.node.Slowness.Status().HandsOver:
		return waited >= urgentPatience
	}
	return waited >= plannedPatience && p.Meta.State().GetNodes()[p.node.ID].GetState() != nodev1.NodeEntry_ACTIVE
}
