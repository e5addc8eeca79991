package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"

	"writ/actors"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// Replicas opens and drops replicas together with their shard actors.
type Replicas struct {
	parts *Parts

	wrap func(*replica.Leadership, uint32) actors.Leadership

	mu          sync.Mutex
	leaderships map[uint32]*replica.Leadership // the latest leadership that each open shard actor was given
	unopened    map[uint32]string              // why the latest attempt to open a replica has failed
	shardLocks  map[uint32]*syncutil.LongMutex // see unlessDropped
	moves       map[uint32]*move
	// pastMoves holds the version of the meta state up to which an operator's moves do not concern a shard's leadership.
	pastMoves map[uint32]uint64
}

// NewReplicas returns the manager of p's replicas. Each Leadership is passed through the function wrap before
// the runtime gets it.
func NewReplicas(p *Parts, wrap func(l *replica.Leadership, shard uint32) actors.Leadership) *Replicas {
	return &Replicas{
		parts: p, wrap: wrap, leaderships: map[uint32]*replica.Leadership{}, unopened: map[uint32]string{},
		moves: map[uint32]*move{}, pastMoves: map[uint32]uint64{}, shardLocks: map[uint32]*syncutil.LongMutex{},
	}
}

// Lead passes a new leadership to the shard's actor, unless the actor already has it. If the shard actor is
// not open yet, Lead does nothing, and Open passes the leadership on later.
func (r *Replicas) Lead(shard uint32, leadership *replica.Leadership) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, open := r.leaderships[shard]; open {
		r.leadLocked(shard, leadership)
	}
}

// LeadAll gives each open shard actor its replica's current leadership. Call it once the node's binary is
// known to be compatible with the stored data (see package schemaguard), because leaderships are withheld
// until then.
func (r *Replicas) LeadAll() {
	open := r.parts.Host.Replicas()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, opened := range open {
		if _, hasActor := r.leaderships[opened.Shard()]; hasActor {
			r.leadLocked(opened.Shard(), opened.Leadership())
		}
	}
}

// leadLocked passes a new leadership to an open shard actor. The caller holds mu. It does nothing until the
// node's binary is known to be compatible with the stored data (see package schemaguard). Until then, no
// handler, timer, delivery or purge may run, even if the node wins an election.
func (r *Replicas) leadLocked(shard uint32, leadership *replica.Leadership) {
	if leadership == nil || !r.parts.node.Schemas.Admitted() || r.leaderships[shard] == leadership {
		return
	}
	r.leaderships[shard] = leadership
	r.pastMoves[shard] = r.parts.Meta.State().GetVersion()
	r.parts.Runtime.Lead(shard, r.wrap(leadership, shard))
}

// executes reports whether this node leads a shard, and the shard's actor has been given that leadership.
func (r *Replicas) executes(shard uint32) bool {
	opened := r.parts.Host.Replica(shard)
	if opened == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	leadership := opened.Leadership()
	return leadership != nil && r.leaderships[shard] == leadership
}

// Open implements cluster.Replicas.
func (r *Replicas) Open(c cluster.ReplicaConfig) error {
	err := r.parts.Host.Open(replica.ShardConfig(c))
	if errors.Is(err, replica.ErrDropped) {
		return cluster.ErrOutOfDate
	}
	if errors.Is(err, replica.ErrHeld) {
		return nil // a split has just opened this replica
	}
	r.noteOpen(c.Shard, err)
	if err != nil {
		return err
	}
	return r.openActor(c)
}

// noteOpen records the result of an attempt to open a replica, and logs a new failure.
func (r *Replicas) noteOpen(shard uint32, err error) {
	reason := ""
	switch {
	case errors.Is(err, fs.ErrPermission):
		reason = fmt.Sprintf("%v: give the data directory and its files to the node's user (uid %d), for example with chown -R", err, os.Geteuid())
	case err != nil:
		reason = fmt.Sprintf("%v: remove that cause, and the node opens the replica by itself", err)
	}
	r.mu.Lock()
	known := r.unopened[shard] == reason
	r.unopened[shard] = reason
	r.mu.Unlock()
	if err != nil && !known {
		r.parts.node.Log.Error("cannot open a replica", slog.Int("shard", int(shard)), slog.String("reason", reason))
	}
}

// Unopened says why a replica that this node should have cannot be opened, and what to do. It returns "" if there
// is no such replica.
func (r *Replicas) Unopened(shard uint32) string {
	n, open := r.parts.node, r.parts.Host.Replica(shard)
	if open != nil && open.Status().State != replica.Opening || !slices.Contains(n.Table.Replicas(shard), n.ID) {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.unopened[shard]
}

// Reopen implements cluster.Replicas. It closes the shard actor first, because that actor still uses the
// failed replica's store.
func (r *Replicas) Reopen(c cluster.ReplicaConfig) (opened bool, err error) {
	r.unlessDropped(c, func() {
		opened = r.parts.Host.Reopenable(c.Shard)
		if opened {
			r.closeActor(c.Shard)
		}
	})
	if !opened {
		return false, nil
	}
	if err := r.parts.Host.Reopen(replica.ShardConfig(c)); err != nil {
		return false, err
	}
	r.unlessDropped(c, func() { err = r.openActor(c) })
	return true, err
}

// unlessDropped calls a function if the node still has a replica, and keeps that replica from being dropped meanwhile.
func (r *Replicas) unlessDropped(c cluster.ReplicaConfig, do func()) {
	defer r.lockShard(c.Shard)()
	if held := r.parts.Host.Replica(c.Shard); held != nil && held.Status().Generation == c.Generation {
		do()
	}
}

func (r *Replicas) lockShard(shard uint32) (unlock func()) {
	r.mu.Lock()
	lock := cmp.Or(r.shardLocks[shard], &syncutil.LongMutex{})
	r.shardLocks[shard] = lock
	r.mu.Unlock()
	lock.Lock()
	return lock.Unlock
}

// openActor opens the shard actor of a replica that has just been opened.
func (r *Replicas) openActor(c cluster.ReplicaConfig) error {
	opened := r.parts.Host.Replica(c.Shard)
	if opened == nil || opened.Store() == nil {
		return nil // the replica is quarantined or unreadable, so it gets no shard actor
	}
	if err := r.parts.Runtime.Open(c.Shard, opened.Store()); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaderships[c.Shard] = nil
	// Read the replica's leadership while holding the lock. Otherwise a concurrent call of Lead could give
	// the shard actor a newer leadership, and this call would overwrite it with the older one.
	r.leadLocked(c.Shard, opened.Leadership())
	return nil
}

func (r *Replicas) closeActor(shard uint32) {
	r.mu.Lock()
	delete(r.leaderships, shard)
	delete(r.pastMoves, shard)
	r.mu.Unlock()
	r.parts.Runtime.Drop(shard)
}

// outOfService reports whether the local replica of a shard has failed, or is suspended or quarantined.
func (n *Node) outOfService(shard uint32) bool {
	r := n.replica(shard)
	return r != nil && r.OutOfService()
}

// Kept implements cluster.Replicas.
func (r *Replicas) Kept(shard uint32, epoch uint64) uint64 { return r.parts.Host.Kept(shard, epoch) }

// Drop implements cluster.Replicas.
func (r *Replicas) Drop(shard uint32) error {
	defer r.lockShard(shard)()
	r.closeActor(shard)
	err := r.parts.Host.Drop(shard)
	// Once the replica is closed, forget which leader it last reported, even if Drop failed to delete its
	// file.
	if r.parts.Host.Replica(shard) == nil {
		// Do this only after Host.Drop, because an open replica could report the shard's leader again.
		r.parts.node.Table.forget(shard)
	}
	return err
}

// Statuses implements cluster.Replicas.
func (r *Replicas) Statuses() []*nodev1.ShardStatus { return r.parts.statuses() }

// Group implements cluster.Replicas.
func (r *Replicas) Group(shard uint32) cluster.Group {
	if opened := r.parts.Host.Replica(shard); opened != nil {
		return patientGroup{opened, r}
	}
	return nil
}

// These are states that a node reports for its replicas when they are healthy, but the node should not lead.
// They replace the state "serving", which a replica must have for the cluster to make it a leader or a voter.
const (
	stateLowDisk  = cluster.StateLowDisk
	stateStopping = "stopping"
)

// unfitToLead returns why this node should not lead any shard, or "" if it may.
func (p *Parts) unfitToLead() (state, reason string) {
	if p.node.Stopping() {
		return stateStopping, "the node is stopping"
	}
	if reason := p.node.Disk.Reason(); reason != "" {
		return stateLowDisk, reason
	}
	if reason := p.node.Schemas.Reason(); reason != "" {
		return cluster.StateRefusing, reason
	}
	return "", ""
}

// Report describes the local replicas of the shards and of the meta group.
func (p *Parts) Report() *nodev1.ReportResponse {
	reconciled := p.Agent.ReconciledVersion() // before the statuses, so that they show the transfers' results
	shards := p.statuses()
	for _, s := range shards {
		s.ReconciledVersion = &reconciled
	}
	speed := p.node.Slowness.Status()
	report := &nodev1.ReportResponse{
		Shards: shards, MetaLeader: p.Meta.Leader(), MetaVersion: p.Meta.State().GetVersion(), BrokenLinks: p.node.Mesh.Broken(),
		Cores: uint32(system.CPUs()), Busy: speed.Busy, ActiveFormat: p.Host.ActiveFormat(),
	}
	if probed, err := p.Host.WriteProbe(); probed {
		report.DiskWritable = new(err == nil)
	}
	if speed.HandsOver {
		report.Slow = speed.Reason
	}
	return report
}

// statuses describes the local replicas of shards.
func (p *Parts) statuses() []*nodev1.ShardStatus {
	var list []*nodev1.ShardStatus
	state, reason := p.unfitToLead()
	for _, r := range p.Host.Replicas() {
		view := ReplicaStatus(r)
		if state != "" && view.GetReason() == "" {
			view.State, view.Reason = state, reason
		}
		if r.Leadership() != nil {
			view.QuieterHalfPercent = p.Runtime.QuieterHalf(r.Shard())
		}
		list = append(list, view)
	}
	return list
}

// ReplicaStatus describes a local replica.
func ReplicaStatus(r *replica.Replica) *nodev1.ShardStatus {
	st := r.Status()
	view := &nodev1.ShardStatus{
		Shard: r.Shard(), Leader: st.Leader, Term: st.Term, Epoch: st.Epoch, Local: true, ReplicaGeneration: st.Generation,
		AppliedIndex: st.AppliedIndex, CommitIndex: st.CommitIndex, State: string(st.State), Reason: st.Reason,
		Voters: ServerNodes(st.Voters), Learners: ServerNodes(st.Learners), Format: st.Format, Split: splitProgress(r.SplitStatus()),
		Lag: int64(st.Lag), FollowerLag: map[string]int64{}, FailingIndex: st.FailingIndex,
	}
	for node, lag := range st.FollowerLag {
		view.FollowerLag[node] = int64(lag)
	}
	if store := r.Store(); store != nil {
		view.HashIndex, view.Hash = store.StateHash()
		if r.Leadership() != nil {
			_, view.LiveBytes = store.FileBytes()
			progress := store.Progress()
			view.Changes, view.WaitingEvents = progress.Changes, progress.WaitingEvents
		}
	}
	return view
}

// ServerNodes returns the node names of Raft servers.
func ServerNodes(servers []replica.Server) []string {
	names := make([]string, 0, len(servers))
	for _, s := range servers {
		names = append(names, s.Node)
	}
	return names
}

// ShedLeaderships wakes this node's cluster.Agent, which transfers the node's leaderships to healthier nodes.
// The node keeps running.
func (n *Node) ShedLeaderships() {
	if p := n.Parts(); p != nil {
		p.Agent.Poke()
	}
}

// HandOver transfers all of this node's leaderships to other voters, in parallel.
func (n *Node) HandOver(ctx context.Context) {
	p := n.Parts()
	if p == nil {
		return
	}
	var wg sync.WaitGroup
	for _, r := range p.Host.Replicas() {
		if r.Leadership() == nil || len(r.Status().Voters) < 2 {
			continue
		}
		wg.Go(func() {
			if err := r.TransferLeadership(ctx, ""); err != nil {
				n.Log.Warn("cannot hand over a shard's leadership", slog.Uint64("shard", uint64(r.Shard())), slog.Any("error", err))
			}
		})
	}
	if voters, _ := p.Meta.Members(); p.Meta.IsLeader() && len(voters) > 1 {
		wg.Go(func() {
			if err := p.Meta.TransferLeadership(ctx, ""); err != nil {
				n.Log.Warn("cannot hand over the meta group's leadership", slog.Any("error", err))
			}
		})
	}
	wg.Wait()
}
