package localnode

import (
	"context"
	"log/slog"
	"time"

	"writ/actors/sink"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/sharding/cluster"
)

// This file lets a shard's calls to sinks finish before its leadership ends on purpose, unless the next leader can take
// them over. An interrupted call would be in doubt. The shard serves commands meanwhile.

const (
	// These limit how long calls are held back: by a node that is slow or unfit, by a drain, move or split, and by balancing.
	urgentPatience    = 5 * time.Second
	plannedPatience   = 10 * time.Minute
	balancingPatience = 2 * time.Second
	// balancingRest is how long calls run freely after balancing has held them in vain.
	balancingRest = 10 * time.Second
	// briefHold is how long a transfer itself waits for calls. It delays the node's other changes of placement.
	briefHold = 50 * time.Millisecond
	// moveLease is how long a postponed transfer holds calls back after it was last asked for.
	moveLease = 10 * time.Second
)

// quiesce returns when a shard has no calls to wait for, or after plannedPatience. It holds new calls back until release
// is called.
func (p *Parts) quiesce(ctx context.Context, shard uint32) (running int, release func()) {
	early, cancel := context.WithTimeout(ctx, plannedPatience-urgentPatience)
	defer cancel()
	_, releaseEarly := p.Runtime.QuiesceSinkCalls(early, shard)
	defer releaseEarly()
	return p.holdCalls(ctx, shard, urgentPatience)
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
	running, release := p.quiesce(ctx, shard)
	p.logInterrupted("a split", shard, running)
	return release
}

// ResumeRunningCall has a lane delivered whose function waits for its takeover, if this node leads its emitter.
func (n *Node) ResumeRunningCall(source, destination model.Ref) {
	if p := n.Parts(); p != nil {
		p.Runtime.ResumeRunningCall(source, destination)
	}
}

// Ledger implements sink.Config.Ledger.
func (n *Node) Ledger(ref model.Ref) (_ *sinkv1.Ledger, leads bool) {
	if !n.Leads(ref) {
		return nil, false
	}
	store := n.Parts().storeOf(ref)
	if store == nil {
		return nil, false
	}
	rec, err := store.Entity(ref)
	if err != nil {
		return nil, false
	}
	ledger, err := sink.LedgerOf(rec)
	return ledger, err == nil
}

// patientGroup is a shard's Raft group, whose transfers of leadership wait for the shard's calls.
type patientGroup struct {
	*replica.Replica
	replicas *Replicas
}

// motive is why a leadership is transferred, which decides how it treats calls.
type motive int

const (
	balancing motive = iota
	requested        // by "writ cluster move"
	draining
	urgent
)

func (m motive) interrupts() bool { return m == draining || m == urgent }

// move is a transfer of leadership that waits for calls.
type move struct {
	motive motive
	ready  chan struct{} // closed when the wait is over
	lease  *time.Timer
	cancel context.CancelFunc
}

// TransferLeadership implements cluster.Group.
func (g patientGroup) TransferLeadership(ctx context.Context, to string) error {
	if g.Status().Lag >= cluster.BehindAfter { // it could not record the results of its calls
		return g.Replica.TransferLeadership(ctx, to)
	}
	p, leadership := g.replicas.parts, g.Leadership()
	why := g.motive()
	open, long := p.Runtime.SinkCalls(g.Shard())
	if long && why == balancing {
		return cluster.ErrPostponed
	}
	if open > 0 && leadership != nil && !g.awaitCalls(leadership, why) {
		return cluster.ErrPostponed
	}
	running, release := p.holdCalls(ctx, g.Shard(), briefHold)
	defer release()
	if running > 0 && leadership != nil && (open == 0 || !why.interrupts()) {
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

func (g patientGroup) motive() motive {
	r, p := g.replicas, g.replicas.parts
	state := p.Meta.State()
	switch unfit, _ := p.unfitToLead(); {
	case unfit == stateStopping: // the stop holds the calls, and has its own limit
		return balancing
	case unfit != "" || p.node.Slowness.Status().HandsOver:
		return urgent
	case state.GetNodes()[p.node.ID].GetState() != nodev1.NodeEntry_ACTIVE:
		return draining
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, place := range state.GetShards() {
		if place.GetShard() == g.Shard() && place.GetMovedVersion() > r.pastMoves[g.Shard()] {
			return requested
		}
	}
	return balancing
}

// awaitCalls starts or prolongs the wait for the shard's calls, and reports whether it is over.
func (g patientGroup) awaitCalls(leadership *replica.Leadership, why motive) bool {
	r, wait := g.replicas, time.Duration(0)
	r.mu.Lock()
	m := r.moves[g.Shard()]
	if m == nil || m.motive != why {
		if m != nil {
			m.cancel()
		}
		ctx, cancel := context.WithCancel(leadership.Context())
		m = &move{motive: why, ready: make(chan struct{}), lease: time.AfterFunc(moveLease, cancel), cancel: cancel}
		r.moves[g.Shard()] = m
		go g.prepare(ctx, m) // it ends with the leadership at the latest
		wait = briefHold
	}
	m.lease.Reset(moveLease)
	r.mu.Unlock()
	select {
	case <-m.ready:
		return true
	default:
	}
	select {
	case <-m.ready:
		return true
	case <-time.After(wait):
		if wait > 0 && why != balancing {
			r.parts.node.Log.Info("a transfer of leadership waits for calls to sinks", slog.Uint64("shard", uint64(g.Shard())))
		}
		return false
	}
}

// prepare holds the shard's calls back for a move, and has the transfer tried again once it may proceed.
func (g patientGroup) prepare(ctx context.Context, m *move) {
	r, p, shard := g.replicas, g.replicas.parts, g.Shard()
	// proceed keeps the hold until the transfer begins, or limit ends.
	proceed := func(limit context.Context) {
		close(m.ready)
		p.Agent.Poke()
		<-limit.Done()
	}
	expired := false
	switch m.motive {
	case balancing:
		brief, cancel := context.WithTimeout(ctx, balancingPatience)
		running, release := p.Runtime.HoldSinkCalls(brief, shard)
		if running == 0 {
			proceed(brief)
		}
		cancel()
		release()
		syncutil.Sleep(ctx, balancingRest)
	case urgent:
		_, release := p.holdCalls(ctx, shard, urgentPatience)
		proceed(ctx)
		release()
	case requested, draining:
		running, release := p.quiesce(ctx, shard)
		if ctx.Err() == nil && (running == 0 || m.motive.interrupts()) {
			limit, cancel := context.WithTimeout(ctx, moveLease)
			proceed(limit)
			cancel()
		} else {
			expired = ctx.Err() == nil
		}
		release()
	}
	m.cancel()
	r.mu.Lock()
	defer r.mu.Unlock()
	m.lease.Stop()
	if r.moves[shard] == m {
		delete(r.moves, shard)
	}
	if expired { // the move goes on like balancing
		r.pastMoves[shard] = p.Meta.State().GetVersion()
	}
}
