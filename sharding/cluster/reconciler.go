package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// ReconcilerConfig configures [NewReconciler].
type ReconcilerConfig struct {
	Node, Incarnation string
	Placements        Placements
	Replicas          Replicas
	Reporter          NodeReporter
	// Splits may be nil, in which case this node takes no part in splits.
	Splits LocalSplits
	// Slow reports whether this node must hand over its leaderships because it is slow. It may be nil.
	Slow func() bool
	// Stalled is told why this node gives up a shard whose entries it does not apply. It may be nil.
	Stalled func(finding string)
	// Steady is how long a shard's preferred leader must have been reachable without interruption before the
	// leadership is transferred to it. The default is three seconds.
	Steady time.Duration
	// TransferPause is the minimum time between two leadership transfers of a shard under the same placement.
	// It grows while transfers fail. The default is ten seconds.
	TransferPause time.Duration
	Logger        *slog.Logger
}

const (
	changeTimeout        = 5 * time.Second
	shardsAtOnce         = 8
	maxLag               = 256 // the number of log entries by which a replica may lag and still count as caught up
	defaultSteady        = 3 * time.Second
	defaultTransferPause = 10 * time.Second
	// reopenPause is the delay before a failed replica is reopened. It doubles with each attempt.
	reopenPause    = 5 * time.Second
	maxReopenPause = 5 * time.Minute
	// restPerCheck is the pause after an attempt that has not opened the replica, as a multiple of its duration.
	restPerCheck = 4
)

// Reconciler makes this node's replicas, and the groups that it leads, match the placement. It opens and
// drops local replicas, and adds, promotes or removes one member per shard in each step. It acts on its
// current observation, and keeps no state that must survive a restart. Only one goroutine may call Step.
type Reconciler struct {
	config    ReconcilerConfig
	notice    *notice
	transfers *transfers
	shards    sharding.Map // the shard map that retireParents caches
	// These fields cache the result of the method pass.own, which lists the placements of the shards that
	// this node has or should have. The cache is valid while the meta state equals ownOf and the set of open
	// shards equals ownOpen. Only Step uses these fields.
	own     []*nodev1.ShardPlacement
	ownOf   *nodev1.MetaState
	ownOpen map[uint32]bool

	checks     sync.WaitGroup // the running attempts to reopen a replica
	checkSlots chan struct{}  // a semaphore for those attempts
	reconciled atomic.Uint64  // the version of the meta state that the last finished Step used

	mu      sync.Mutex            // guards the fields below
	answers map[string]time.Time  // by node: when its current period of being reachable began
	reopen  map[uint32]*reopening // by shard: when a failed replica is reopened next
}

// reopening schedules the attempts to reopen a failed replica.
type reopening struct {
	generation uint64
	next       time.Time
	delays     backoff.ExponentialBackOff
	running    bool
	err        error // of the latest attempt
}

// NewReconciler makes a reconciler.
func NewReconciler(c ReconcilerConfig) *Reconciler {
	if c.Steady == 0 {
		c.Steady = defaultSteady
	}
	if c.TransferPause == 0 {
		c.TransferPause = defaultTransferPause
	}
	if c.Stalled == nil {
		c.Stalled = func(string) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &Reconciler{
		config: c, notice: newNotice(c.Logger), answers: map[string]time.Time{}, transfers: newTransfers(c.TransferPause),
		reopen: map[uint32]*reopening{}, checkSlots: make(chan struct{}, shardsAtOnce),
	}
}

// State returns the last step's error as text, or "".
func (r *Reconciler) State() string { return r.notice.text() }

// Step makes at most one change for each shard that this node has or should have, such as opening its replica
// or promoting a learner. It reports whether there may be more to do immediately. Errors are transient: the
// next Step tries again.
func (r *Reconciler) Step(ctx context.Context) (more bool, err error) {
	ready, _ := r.config.Placements.Ready() // call Ready first, so that State cannot return an older state than the one found ready
	state := r.config.Placements.State()
	if state.GetClusterId() == "" {
		return false, nil
	}
	p := &pass{r: r, ctx: ctx, ready: ready, state: state, local: r.config.Replicas.Statuses(), asked: map[string]func() *nodev1.ReportResponse{}}
	p.slow, p.assigned = r.config.Slow != nil && r.config.Slow(), map[string]int{}
	children, splitErr := p.splits()
	places := slices.Concat(p.own(), children)
	moved, errs := make([]bool, len(places)), make([]error, len(places))
	eachOf(len(places), shardsAtOnce, func(i int) {
		moved[i], errs[i] = p.shard(places[i])
		if errs[i] != nil {
			errs[i] = fmt.Errorf("shard %d: %w", places[i].GetShard(), errs[i])
		}
	})
	r.reconciled.Store(state.GetVersion())
	err = errors.Join(append(errs, splitErr)...)
	if err != nil && ctx.Err() == nil {
		r.notice.set("replicas: " + err.Error())
	} else {
		r.notice.set("")
	}
	return slices.Contains(moved, true), err
}

// pass holds the data of one call of [Reconciler.Step]. It caches the reports of other nodes, so that each
// node is asked only once per call.
type pass struct {
	r     *Reconciler
	ctx   context.Context //nolint:containedctx // of one call of Step
	ready bool            // the state is up to date
	state *nodev1.MetaState
	local []*nodev1.ShardStatus
	slow  bool // this node hands over its leaderships

	choosing syncutil.LongMutex // see shed

	mu       sync.Mutex
	asked    map[string]func() *nodev1.ReportResponse
	assigned map[string]int // by node: the leaderships that shed has chosen it for
}

// own returns the placements of the shards that are placed on this node, open here, or kept on its disk. The
// result is cached until the meta state or the set of open shards changes.
func (p *pass) own() []*nodev1.ShardPlacement {
	r := p.r
	open := make(map[uint32]bool, len(p.local))
	for _, here := range p.local {
		open[here.GetShard()] = true
	}
	r.transfers.retain(open)
	if r.ownOf == p.state && maps.Equal(r.ownOpen, open) {
		return r.own
	}
	r.own, r.ownOf, r.ownOpen = nil, p.state, open
	for _, place := range p.state.GetShards() {
		if open[place.GetShard()] || p.localReplica(place) != nil || r.config.Replicas.Kept(place.GetShard(), place.GetEpoch()) != 0 {
			r.own = append(r.own, place)
		}
	}
	r.own = slices.Clip(r.own)
	return r.own
}

// meet contacts the node of each given Raft server, unless that node is already known to be reachable.
// Leadership is transferred only to a node that has been reachable for the duration ReconcilerConfig.Steady.
// Contacting the node now starts that period early, so that a later transfer is not delayed.
func (p *pass) meet(servers []Server) {
	for _, s := range servers {
		p.r.mu.Lock()
		_, known := p.r.answers[s.Node]
		p.r.mu.Unlock()
		if !known && s.Node != p.r.config.Node {
			p.report(s.Node)
		}
	}
}

// report asks a node about its replicas, and caches the answer for the rest of this Step. It returns nil if
// the node does not answer.
func (p *pass) report(node string) *nodev1.ReportResponse {
	p.mu.Lock()
	ask := p.asked[node]
	if ask == nil {
		ask = syncutil.OnceValue(func() *nodev1.ReportResponse { return p.r.ask(p.ctx, node) })
		p.asked[node] = ask
	}
	p.mu.Unlock()
	return ask()
}

func (r *Reconciler) ask(ctx context.Context, node string) *nodev1.ReportResponse {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	report, err := r.config.Reporter.Report(ctx, node)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch _, known := r.answers[node]; {
	case err != nil:
		delete(r.answers, node)
		return nil
	case !known:
		r.answers[node] = time.Now()
	}
	return report
}

// steady reports whether a node has been reachable without interruption for at least the duration
// ReconcilerConfig.Steady.
func (r *Reconciler) steady(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	since, ok := r.answers[node]
	return ok && time.Since(since) >= r.config.Steady
}

// shard makes at most one change for the given shard. It opens, reopens or drops the local replica or, if
// this node is the leader, changes the Raft group. It reports whether there may be more to do immediately.
func (p *pass) shard(place *nodev1.ShardPlacement) (bool, error) {
	p.r.transfers.prefer(place.GetShard(), place.GetPreferred())
	localReplica := p.localReplica(place)
	here := reportOf(p.local, place.GetShard())
	switch {
	case here == nil:
		return p.open(place, localReplica)
	case p.older(here.GetReplicaGeneration()):
		return false, nil // wait, because the meta state is older than the replica
	case localReplica == nil || here.GetReplicaGeneration() < localReplica.GetGeneration():
		if dropped, err := p.drop(place, here); dropped || err != nil {
			return dropped, err
		}
	case here.GetReplicaGeneration() > localReplica.GetGeneration():
		return false, nil // wait, because the meta state is older than the replica
	}
	switch {
	case here.GetState() == stateFailed:
		return false, p.reopen(place, here)
	case here.GetLeader() != p.r.config.Node, here.GetSplit().GetStage() == nodev1.SplitProgress_SEALED:
		return false, nil
	case here.GetState() == stateServing, here.GetState() == StateLowDisk, here.GetState() == StateRefusing:
		return p.lead(place, here)
	}
	return false, nil // nothing to do: the node is stopping, and its shutdown transfers its leaderships
}

// older reports whether this node's meta state is too old to know the replica with the given generation
// number. That happens after a restart, while the node replays the meta group's log.
func (p *pass) older(generation uint64) bool { return generation > p.state.GetReplicaGeneration() }

// localReplica returns the replica of a shard that the placement assigns to this node, or nil.
func (p *pass) localReplica(place *nodev1.ShardPlacement) *nodev1.ReplicaPlacement {
	for _, r := range place.GetReplicas() {
		if r.GetNode() == p.r.config.Node && r.GetIncarnation() == p.r.config.Incarnation {
			return r
		}
	}
	return nil
}

// open opens this node's replica of a shard. A replica that was on disk when the node started is opened even
// if it is no longer placed here, because the group may need its vote until the leader removes it.
//
// A new Raft group is bootstrapped only if the meta state is up to date. A stale state could describe a group
// as new although it has long been formed, and has moved to other nodes.
func (p *pass) open(place *nodev1.ShardPlacement, localReplica *nodev1.ReplicaPlacement) (bool, error) {
	generation := p.r.config.Replicas.Kept(place.GetShard(), place.GetEpoch())
	switch {
	case generation == 0 && localReplica == nil:
		return false, nil
	case generation == 0:
		generation = localReplica.GetGeneration()
	}
	c := p.config(place, generation)
	if !place.GetFormed() && localReplica.GetGeneration() == generation {
		if !p.ready {
			return false, nil
		}
		c.Bootstrap = servers(place)
	}
	err := p.r.config.Replicas.Open(c)
	if errors.Is(err, ErrOutOfDate) {
		if p.ready {
			return false, fmt.Errorf("replica %d of this node was dropped before and cannot be opened: move the shard to another node (writ cluster move), or clear its data directory", generation)
		}
		return false, nil // the node is still replaying the meta group's log after a restart
	}
	if err != nil {
		return false, err
	}
	p.r.config.Logger.Info("replica opened", slog.Int("shard", int(c.Shard)), slog.Uint64("generation", c.Generation))
	return true, nil
}

func (p *pass) config(place *nodev1.ShardPlacement, generation uint64) ReplicaConfig {
	return ReplicaConfig{
		Shard: place.GetShard(), Range: sharding.Range{First: place.GetRangeFirst(), Last: place.GetRangeLast()},
		Epoch: place.GetEpoch(), Generation: generation,
		GenerationWidth: time.Duration(p.state.GetGenerationWidth()),
	}
}

// reopen begins to open a failed replica again, if that is due. The check of its file can take any time, so it runs in
// the background, and a later call returns its error.
func (p *pass) reopen(place *nodev1.ShardPlacement, here *nodev1.ShardStatus) error {
	r, c := p.r, p.config(place, here.GetReplicaGeneration())
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.reopen[c.Shard]
	switch {
	case s == nil || s.generation != c.Generation || !s.running && time.Since(s.next) > 2*maxReopenPause:
		s = &reopening{generation: c.Generation}
		s.delays = backoff.ExponentialBackOff{InitialInterval: reopenPause, Multiplier: 2, MaxInterval: maxReopenPause}
		s.next = time.Now().Add(s.delays.NextBackOff())
		r.reopen[c.Shard] = s
	case !s.running && !time.Now().Before(s.next):
		s.running = true
		r.checks.Go(func() { r.attempt(p.ctx, s, c, here.GetReason()) })
	}
	return s.err
}

// attempt reopens a replica, and schedules the next attempt.
func (r *Reconciler) attempt(ctx context.Context, s *reopening, c ReplicaConfig, reason string) {
	select {
	case r.checkSlots <- struct{}{}:
		defer func() { <-r.checkSlots }()
	case <-ctx.Done():
		return
	}
	began := time.Now()
	opened, err := r.config.Replicas.Reopen(c)
	if opened {
		r.config.Logger.Info("reopening a failed replica", slog.Int("shard", int(c.Shard)), slog.String("reason", reason))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s.running = false
	s.err = err
	s.next = began.Add(s.delays.NextBackOff())
	if !opened && err != nil { // such a replica disturbs nobody, and should return as soon as its disk
		s.delays.Reset()
		s.next = time.Now().Add(max(reopenPause, restPerCheck*time.Since(began)))
	}
}

func servers(place *nodev1.ShardPlacement) []Server {
	var list []Server
	for _, r := range place.GetReplicas() {
		list = append(list, Server{Node: r.GetNode(), Incarnation: r.GetIncarnation(), Generation: r.GetGeneration()})
	}
	return list
}

// drop deletes a replica that the placement no longer includes, once the leader's committed configuration
// excludes this node. A quarantined replica takes no part in its group, and is dropped at once. A dropped
// replica can never be reopened.
func (p *pass) drop(place *nodev1.ShardPlacement, here *nodev1.ShardStatus) (bool, error) {
	if here.GetState() != stateQuarantined && !p.excluded(place, here) {
		return false, nil
	}
	if err := p.r.config.Replicas.Drop(place.GetShard()); err != nil {
		return false, err
	}
	p.r.config.Logger.Info("replica dropped", slog.Int("shard", int(place.GetShard())),
		slog.Uint64("generation", here.GetReplicaGeneration()), slog.String("state", here.GetState()))
	return true, nil
}

// excluded reports whether the shard's current leader has removed this node from the Raft group. To find the
// leader, it asks the nodes in the placement and then any node that they name as leader, because the leader
// may itself be outside the placement. It trusts a leader only if that leader's term and applied index are at
// least those of the local replica.
func (p *pass) excluded(place *nodev1.ShardPlacement, here *nodev1.ShardStatus) bool {
	self := p.r.config.Node
	nodes := []string{here.GetLeader()}
	for _, r := range place.GetReplicas() {
		nodes = append(nodes, r.GetNode())
	}
	asked := map[string]bool{"": true, self: true}
	for ; len(nodes) > 0; nodes = nodes[1:] {
		node := nodes[0]
		if asked[node] {
			continue
		}
		asked[node] = true
		r := reportOf(p.report(node).GetShards(), place.GetShard())
		if r.GetLeader() != node {
			nodes = append(nodes, r.GetLeader())
			continue
		}
		// Trust the leader only if it has applied at least as much as the local replica. A leader that has
		// just started might not have applied all configuration changes yet.
		current := r.GetTerm() >= here.GetTerm() && r.GetAppliedIndex() >= here.GetAppliedIndex()
		if r.GetState() == stateServing && current && len(r.GetVoters()) > 0 {
			return !slices.Contains(r.GetVoters(), self) && !slices.Contains(r.GetLearners(), self)
		}
	}
	return false
}
