package verify

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/task"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Cluster gives an auditor access to the cluster. Methods that take a node's name also accept the auditor's
// own node.
type Cluster interface {
	// Replicas returns the replicas on this node.
	Replicas() []*replica.Replica
	Alive(node string) bool
	Map() sharding.Map
	Meta() *nodev1.MetaState
	Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error)
	ReplicaStatus(ctx context.Context, node string, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error)
	// LookupLanes asks a shard's leader for the stored state of each requested lane. The shard can hold
	// either end of a lane: the emitter or the destination. The leader waits for a read barrier, and then
	// calls [Auditor.Ends] to build the answer.
	LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error)
}

// Config holds the resources of an [Auditor].
type Config struct {
	Tasks *task.Runner
	// TempDir is a directory for temporary files.
	TempDir string
	// JoinSize is the number of fingerprints after which an audit leaves further shards to another scan of its lanes. It
	// defaults to a million.
	JoinSize int
}

// Auditor checks the consistency of the shards that its node leads. It is safe for concurrent use.
type Auditor struct {
	Config
	node    string
	cluster Cluster
	log     *slog.Logger
	metrics *auditMetrics
	leads   chan struct{} // signals that the node has gained a leadership

	mu     sync.Mutex
	shards map[uint32]*shardAudit
	// recounts has an entry for every replica, so that it outlasts an election.
	recounts map[*replica.Replica]*recount
	spools   map[spoolName]*spool
}

const taskName = "audit"

const (
	// reportWait limits the wait for another node's shard status. hashWait limits the wait for a replica's
	// state hash, which the replica computes when it applies the checkpoint record that an audit writes to
	// the log.
	reportWait = time.Second
	hashWait   = 10 * time.Second
	// firstAuditDelay is how soon a round of audits starts after this node becomes the leader of a shard.
	firstAuditDelay = time.Second
	// maxAuditAge is the time after which a shard is compared again even if it has not changed. It is long
	// because that writes a checkpoint and barriers to the logs, which an idle cluster should rarely do.
	maxAuditAge = 30 * time.Minute
	// lanesPerStep limits how many of a shard's outgoing lanes one round of audits checks. The same limit
	// applies separately to its incoming lanes.
	lanesPerStep = 5000
	// laneCost estimates the CPU time that it takes to look up and compare the other end of a lane, on both nodes.
	laneCost = 5 * time.Microsecond
	// compareCost estimates the CPU time that it takes to compare the replicas of a shard, on all their nodes.
	compareCost = 200 * time.Microsecond
	// auditTimeout limits one step of the background audit, whose work does not grow with the shard.
	auditTimeout = time.Minute
)

// Class is the category of a finding, and a label of the auditor's metrics.
type Class string

// These are the classes of findings.
const (
	Recount  Class = "recount"  // a shard's counters, hashes or effects do not match its data
	Replicas Class = "replicas" // two replicas differ at one index
	Phantom  Class = "phantom"  // an event was applied that its emitter never sent
	Lost     Class = "lost"     // an event was acknowledged but not applied
	Totals   Class = "totals"   // the cluster's totals of acknowledged, applied and emitted events disagree
)

// Classes returns all classes of findings.
func Classes() []Class {
	return []Class{Recount, Replicas, Phantom, Lost, Totals}
}

// shardAudit holds the audit results of one shard in one Raft term. Only one audit of a shard runs at a time,
// and only that audit may change the results. To change the fields that Views reads, it must also hold
// Auditor.mu.
type shardAudit struct {
	turn         chan struct{} // a lock, held by the audit that is running
	term         uint64
	compared     time.Time         // when the replicas were last compared
	replicas     map[string]string // describes each replica that differs, by its node
	lanes        map[laneEnd]laneFinding
	lanesChecked uint64
	totals       []string // at most one finding, and only in the first shard
	complete     bool     // every lane has been checked in this term

	hash        string // the state hash when the replicas were last compared
	walk        laneWalk
	walked      time.Time // when the last walk ended, or else the term's first audit began
	events      uint64    // see eventsOf; its value at the latest step of a large shard's walk
	totalsHash  string    // the state hash when the totals were last compared
	totalsAt    time.Time
	healthyHash string // the state hash when all lanes were last checked and there were no findings
	healthyAt   time.Time
}

// laneWalk tracks the progress of checking all lanes of a shard, which can take several rounds. A walk visits
// each outgoing lane and each incoming lane once. The zero value is a walk that has finished.
type laneWalk struct {
	// hash is the shard's state hash at the start of this walk over all lanes. It is cleared if a lane cannot
	// be compared. The shard is marked as healthy only if its state hash equals this one at the end.
	hash           string
	sources, marks *persistence.LaneName // the last outgoing and the last incoming lane visited, or nil when done
}

func (w *laneWalk) over() bool { return w.sources == nil && w.marks == nil }

// read returns the next lanes and marks, up to limit of each.
func (w *laneWalk) read(ctx context.Context, store *persistence.Store, limit int) (lanes []persistence.LaneState, marks []persistence.MarkState, err error) {
	if w.sources != nil {
		lanes, err = store.ScanLanes(ctx, *w.sources, limit)
	}
	if w.marks != nil && err == nil {
		marks, err = store.ScanMarks(ctx, *w.marks, limit)
	}
	return lanes, marks, err
}

// advance moves past what read has returned.
func (w *laneWalk) advance(lanes []persistence.LaneState, marks []persistence.MarkState, limit int) {
	w.sources, w.marks = nil, nil
	if len(lanes) == limit {
		// Copy the name, because a pointer into the slice would keep the whole slice in memory.
		w.sources = new(lanes[limit-1].LaneName)
	}
	if len(marks) == limit {
		w.marks = new(marks[limit-1].LaneName)
	}
}

// laneEnd identifies one end of a lane. The field "class" is Lost for the emitter's end, and Phantom for the
// destination's end. These are the classes of the findings that an audit of each end can produce.
type laneEnd struct {
	persistence.LaneName
	class Class
}

// laneFinding records by how many events the ends of a lane disagree.
type laneFinding struct {
	events uint64
	text   string
}

type auditMetrics struct {
	rounds   prometheus.Counter
	lanes    prometheus.Counter
	lookups  prometheus.Counter
	findings *prometheus.CounterVec
	phantoms prometheus.Counter
}

// New makes the auditor of a node, and registers its metrics.
func New(node string, cluster Cluster, cfg Config, log *slog.Logger, registry *prometheus.Registry) *Auditor {
	cfg.JoinSize = cmp.Or(cfg.JoinSize, maxFingerprints/2)
	m := &auditMetrics{
		rounds: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_audit_recounts_total", Help: "Recounts of all the data in one of this node's replicas, by the background auditor or for writ audit.",
		}),
		lanes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_audit_lanes_checked_total", Help: "Lanes whose source and destination were compared by the background auditor on this node.",
		}),
		lookups: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_audit_lane_lookups_total", Help: "Ends of lanes that this node has read one by one for an audit.",
		}),
		findings: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_audit_findings_total", Help: "Inconsistencies found by the background auditor, by kind; each is counted when it appears.",
		}, []string{"finding"}),
		phantoms: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_idempotency_phantom_effect_total", Help: "Effects without a cause that the auditor found: applied events that no source emitted, and commands in excess of the registered idempotency keys.",
		}),
	}
	for _, class := range Classes() {
		m.findings.WithLabelValues(string(class)) // export each class with the value 0
	}
	registry.MustRegister(m.rounds, m.lanes, m.lookups, m.findings, m.phantoms)
	return &Auditor{
		Config: cfg, node: node, cluster: cluster, log: log, metrics: m, leads: make(chan struct{}, 1),
		shards: map[uint32]*shardAudit{}, recounts: map[*replica.Replica]*recount{}, spools: map[spoolName]*spool{},
	}
}

// round is the position of the background audit.
type round struct {
	// due is when the round begins.
	due time.Time
	// left holds the replicas that the round has yet to audit, and reports the statuses that other nodes have sent.
	left    []*replica.Replica
	reports map[string][]*nodev1.ShardStatus
	// worked is the time spent reading stores. Time spent waiting for the log or for other nodes is left out,
	// because frequent leader changes would otherwise cause very long pauses.
	worked time.Duration
	// cost is the estimated CPU time of the rest.
	cost time.Duration
}

// Run audits in the background until the context ends. The scans of large shards are a task of their own, so that
// they do not delay the rounds.
func (a *Auditor) Run(ctx context.Context, interval time.Duration) {
	defer a.dropSpools(0)
	var scanning sync.WaitGroup
	defer scanning.Wait()
	scanning.Go(func() { a.runScans(ctx, a.Tasks, interval) })
	a.runRounds(ctx, a.Tasks, interval)
}

// runRounds audits the shards that this node leads, one per step.
func (a *Auditor) runRounds(ctx context.Context, tasks *task.Runner, interval time.Duration) {
	task.Run(ctx, tasks, task.Task[round]{Name: taskName, Wake: a.leads, Step: func(ctx context.Context, at round) (round, task.Result, error) {
		switch wait := time.Until(at.due); {
		case len(at.left) > 0:
		case at.due.IsZero():
			return round{due: time.Now().Add(interval)}, task.Result{Rest: interval}, nil
		case wait > 0: // woken by Lead
			wait = min(wait, firstAuditDelay)
			return round{due: time.Now().Add(wait)}, task.Result{Rest: wait}, nil
		default:
			at = a.newRound()
		}
		result, err := a.auditNext(ctx, &at)
		if len(at.left) == 0 {
			result.Rest = max(interval, tasks.Charge(taskName, task.Result{Class: task.Periodic, Took: at.worked, Cost: at.cost}))
			at = round{due: time.Now().Add(result.Rest)}
		}
		return at, result, err
	}})
}

// Lead tells the auditor that this node has become the leader of a shard, so that the next round of audits
// starts early. A new leader does not inherit the old leader's findings. It must rediscover them soon, or
// their alert would stop although nothing was fixed.
func (a *Auditor) Lead() { task.Signal(a.leads) }

// Round runs one round of the background audit, without yielding to clients.
func (a *Auditor) Round(ctx context.Context) {
	for at := a.newRound(); len(at.left) > 0; {
		_, _ = a.auditNext(ctx, &at) // logged there
	}
}

func (a *Auditor) newRound() round {
	replicas := a.cluster.Replicas()
	a.keepLed(replicas)
	a.dropSpools(spoolLife)
	return round{left: replicas, reports: map[string][]*nodev1.ShardStatus{}}
}

// auditNext audits a round's next shard, if this node leads it.
func (a *Auditor) auditNext(ctx context.Context, at *round) (task.Result, error) {
	if len(at.left) == 0 {
		return task.Result{}, nil
	}
	r := at.left[0]
	at.left = at.left[1:]
	p := &pass{Auditor: a, replica: r}
	err := p.inBackground(ctx, func(ctx context.Context) error { return p.round(ctx, at.reports) })
	at.worked += p.worked
	at.cost += p.cost
	return task.Result{Items: 1}, err
}

// AuditNow audits a shard immediately, regardless of earlier results. If the request asks for it, it also
// compares both ends of all the shard's lanes. It fails if a lane cannot be compared, so its result is never
// partial.
func (a *Auditor) AuditNow(ctx context.Context, r *replica.Replica, leadership *replica.Leadership, req *nodev1.AuditShardRequest) (res *nodev1.AuditShardResponse, err error) {
	p := &pass{Auditor: a, replica: r, leadership: leadership, requested: &nodev1.LaneComparison{Marked: map[string]uint64{}, Skipped: map[string]uint64{}}}
	if err = p.exclusively(ctx, func() (err error) {
		res, err = p.compareReplicas(ctx)
		return err
	}); err != nil {
		return nil, err
	}
	// The store now contains every write that was acknowledged before the call.
	found, err := a.recount(ctx, r, p.store, p.store.Audit)
	if err != nil {
		return nil, err
	}
	addCounts(res, found)
	if !req.GetLanes() {
		return res, nil
	}
	res.Lanes = p.requested
	return res, p.compareAll(ctx, req.GetRun())
}

// AuditOnce audits a shard unless this leader has already audited all of it. A new leader does not inherit the
// old one's findings, so until then it cannot say that there are none.
func (a *Auditor) AuditOnce(ctx context.Context, r *replica.Replica, leadership *replica.Leadership) error {
	a.mu.Lock()
	s := a.shards[r.Shard()]
	complete := s != nil && s.term == leadership.Term() && s.complete
	a.mu.Unlock()
	if complete && !a.lastRecount(r).finished.IsZero() {
		return nil
	}
	_, err := a.AuditNow(ctx, r, leadership, &nodev1.AuditShardRequest{Lanes: true})
	return err
}

// keepLed drops the results of shards that this node does not lead any more, including those whose replica
// has left the node. Their current leaders report the findings. It keeps the recounts of the remaining replicas.
func (a *Auditor) keepLed(replicas []*replica.Replica) {
	led := map[uint32]bool{}
	held := map[*replica.Replica]bool{}
	for _, r := range replicas {
		held[r] = true
		led[r.Shard()] = r.Leadership() != nil && r.Store() != nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.shards, func(shard uint32, _ *shardAudit) bool { return !led[shard] })
	maps.DeleteFunc(a.recounts, func(r *replica.Replica, _ *recount) bool { return !held[r] })
}

// state returns the audit results of a shard in a term. A new term starts with empty results.
func (a *Auditor) state(shard uint32, term uint64, store *persistence.Store) *shardAudit {
	events := eventsOf(store)
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.shards[shard]
	if s == nil || s.term != term {
		s = &shardAudit{turn: make(chan struct{}, 1), term: term, lanes: map[laneEnd]laneFinding{}, walked: time.Now(), events: events}
		a.shards[shard] = s
	}
	return s
}

// count logs and counts a finding that is new.
func (a *Auditor) count(shard uint32, class Class, finding string) {
	a.metrics.findings.WithLabelValues(string(class)).Inc()
	a.log.Error("audit finding", slog.Uint64("shard", uint64(shard)), slog.String("class", string(class)), slog.String("finding", finding))
}

// View holds the audit results of one shard, for status output and metrics.
type View struct {
	Shard         uint32
	Index         uint64
	Compared      time.Time // when the replicas were last compared, or zero before the first time in this term
	Finished      time.Time // the time of the replica's last recount, or zero before the first
	Effects, Keys uint64
	LanesChecked  uint64
	Findings      map[Class][]string
}

// Views returns the audit results of this node's shards, in no particular order. It omits a shard as soon as
// its replica has left the node. If the node still has the replica but no longer leads it, the shard stays in
// the result until the next round, because the new leader may not have audited it yet.
func (a *Auditor) Views() []View {
	held := map[uint32]*replica.Replica{}
	for _, r := range a.cluster.Replicas() {
		held[r.Shard()] = r
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]View, 0, len(a.shards))
	for shard, s := range a.shards {
		if held[shard] == nil {
			continue
		}
		c := a.recountOf(held[shard])
		v := View{
			Shard: shard, Index: c.index, Compared: s.compared, Finished: c.finished, Effects: c.effects, Keys: c.keys,
			LanesChecked: s.lanesChecked,
			Findings:     map[Class][]string{Recount: c.findings, Totals: s.totals, Replicas: slices.Sorted(maps.Values(s.replicas))},
		}
		for end, f := range s.lanes {
			v.Findings[end.class] = append(v.Findings[end.class], f.text)
		}
		list = append(list, v)
	}
	return list
}
