package verify

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/internal/shardmap"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Cluster is what an auditor sees from its node. The node that is asked may be this one.
type Cluster interface {
	// Replicas are those on this node.
	Replicas() []*replica.Replica
	Alive(node string) bool
	Map() sharding.Map
	Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error)
	ReplicaStatus(ctx context.Context, node string, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error)
	// LookupLanes has the shard's leader call Ends after a read barrier.
	LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error)
}

// Auditor is a node's auditor. It is safe for concurrent use.
type Auditor struct {
	node    string
	cluster Cluster
	log     *slog.Logger
	metrics *auditMetrics
	leads   chan struct{} // a leadership has begun

	mu     sync.Mutex
	shards map[uint32]*shardAudit
}

const (
	// reportWait bounds a node's report, hashWait the wait for a replica to reach a checkpoint.
	reportWait = time.Second
	hashWait   = 10 * time.Second
	// auditThrottle is how many times as long the auditor rests as it has read stores.
	auditThrottle = 50
	// firstAuditDelay is the delay between gaining a leadership and the next round.
	firstAuditDelay = time.Second
	// maxAuditAge is when an unchanged shard is recounted and walked all the same. Both
	// write into logs, for they need a checkpoint and barriers: an idle cluster should
	// hardly do so.
	maxAuditAge = 30 * time.Minute
	// lanesPerStep is the number of lanes compared in one round, on each side.
	lanesPerStep = 5000
	// auditTimeout bounds the work on one shard in one round.
	auditTimeout = time.Minute
)

// Class sorts what the auditor finds: the label of its metrics.
type Class string

// The classes of findings.
const (
	Recount  Class = "recount"  // counters, hashes or effects contradict the content
	Replicas Class = "replicas" // two replicas differ at one index
	Phantom  Class = "phantom"  // applied without a source row
	Lost     Class = "lost"     // confirmed but not applied
)

// Classes are all of them.
func Classes() []Class {
	return []Class{Recount, Replicas, Phantom, Lost}
}

// shardAudit is what is known of one shard in one term. Only the pass that has its turn
// changes it; what Views reads, under the auditor's lock as well.
type shardAudit struct {
	turn          chan struct{} // full while a pass is at work
	term          uint64
	index         uint64
	finished      time.Time // of the last recount
	effects, keys uint64
	recount       []string
	replicas      map[string]string // what differs, by the node that holds the other replica
	lanes         map[laneEnd]laneFinding
	lanesChecked  uint64

	hash        string // content at the last recount
	walk        laneWalk
	healthyHash string // content that was walked to its end
	healthyAt   time.Time
}

// laneWalk is a walk over all lanes of a shard. Each side is walked once; the one that
// is at its end first waits for the other. Its zero value is a walk that is over.
type laneWalk struct {
	// hash is the content at the beginning, "" once a look-up has failed: only a walk that
	// ends with the same has seen all of that content.
	hash           string
	sources, marks *persistence.LaneName // how far they have come, nil at their end
}

func (w *laneWalk) over() bool { return w.sources == nil && w.marks == nil }

// laneEnd is one side of a lane.
type laneEnd struct {
	persistence.LaneName
	class Class
}

// laneFinding is by how many events a lane's ends disagree.
type laneFinding struct {
	events uint64
	text   string
}

type auditMetrics struct {
	rounds   prometheus.Counter
	lanes    prometheus.Counter
	findings *prometheus.CounterVec
	phantoms prometheus.Counter
}

// New makes the auditor of a node, and registers its metrics.
func New(node string, cluster Cluster, log *slog.Logger, registry *prometheus.Registry) *Auditor {
	m := &auditMetrics{
		rounds: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_audit_recounts_total", Help: "Full consistency checks of a shard, run by the background auditor on its leader.",
		}),
		lanes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_audit_lanes_checked_total", Help: "Lanes whose source and destination were compared by the background auditor on this node.",
		}),
		findings: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "writ_audit_findings_total", Help: "Inconsistencies found by the background auditor, by kind; each is counted when it appears.",
		}, []string{"finding"}),
		phantoms: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "writ_idempotency_phantom_effect_total", Help: "Effects without a cause that the auditor found: applied events that no source emitted, and commands in excess of the registered idempotency keys.",
		}),
	}
	for _, class := range Classes() {
		m.findings.WithLabelValues(string(class)) // 0 from the start
	}
	registry.MustRegister(m.rounds, m.lanes, m.findings, m.phantoms)
	return &Auditor{node: node, cluster: cluster, log: log, metrics: m, leads: make(chan struct{}, 1), shards: map[uint32]*shardAudit{}}
}

// Run audits until the context ends.
func (a *Auditor) Run(ctx context.Context, interval time.Duration) {
	due := time.Now().Add(interval)
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.leads:
			if soon := time.Now().Add(firstAuditDelay); soon.Before(due) {
				due = soon
				timer.Reset(firstAuditDelay)
			}
			continue
		case <-timer.C:
		}
		delay := max(interval, auditThrottle*a.Round(ctx))
		due = time.Now().Add(delay)
		timer.Reset(delay)
	}
}

// Lead tells that this node leads a shard now. What the leader before had found is
// to be known here soon: else an alarm would end although nothing has been fixed.
func (a *Auditor) Lead() {
	select {
	case a.leads <- struct{}{}:
	default:
	}
}

// Round looks at every shard led here, and tells how long it has read stores. To
// wait for the log or for other nodes is no work: if it counted, a busy hour of
// leaders that come and go would put off what is to be found.
func (a *Auditor) Round(ctx context.Context) (worked time.Duration) {
	reports := map[string][]*nodev1.ShardStatus{}
	replicas := a.cluster.Replicas()
	a.keepLed(replicas)
	for _, r := range replicas {
		leadership := r.Leadership()
		if leadership == nil || r.Store() == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, auditTimeout)
		stop := context.AfterFunc(leadership.Context(), cancel)
		p := &pass{Auditor: a, replica: r, leadership: leadership}
		if err := p.exclusively(ctx, func() error { return p.background(ctx, reports) }); err != nil && ctx.Err() == nil && !shardmap.IsSealed(err) {
			a.log.Warn("audit not finished", slog.Uint64("shard", uint64(r.Shard())), slog.Any("error", err))
		}
		worked += p.worked
		stop()
		cancel()
	}
	return worked
}

// Order audits a shard now, whatever was found before; with lanes, all its ends of lanes too.
// If one of those cannot be compared it fails: its result never leaves anything out.
func (a *Auditor) AuditNow(ctx context.Context, r *replica.Replica, leadership *replica.Leadership, lanes bool) (res *nodev1.AuditShardResponse, err error) {
	p := &pass{Auditor: a, replica: r, leadership: leadership, requested: &nodev1.LaneComparison{Marked: map[string]uint64{}, Skipped: map[string]uint64{}}}
	err = p.exclusively(ctx, func() (err error) {
		if res, err = p.recount(ctx); err != nil || !lanes {
			return err
		}
		res.Lanes = p.requested
		for w := new(laneWalk); ; {
			if err := p.step(ctx, w); err != nil || w.over() {
				return err
			}
		}
	})
	return res, err
}

// keepLed forgets the shards that are not led here any more, those among them whose
// replica has left the node: it is their leaders that know what there is to find.
func (a *Auditor) keepLed(replicas []*replica.Replica) {
	led := map[uint32]bool{}
	for _, r := range replicas {
		led[r.Shard()] = r.Leadership() != nil && r.Store() != nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.shards, func(shard uint32, _ *shardAudit) bool { return !led[shard] })
}

// state is the audit of a shard in a term; what an earlier term found starts again.
func (a *Auditor) state(shard uint32, term uint64) *shardAudit {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.shards[shard]
	if s == nil || s.term != term {
		s = &shardAudit{turn: make(chan struct{}, 1), term: term, lanes: map[laneEnd]laneFinding{}}
		a.shards[shard] = s
	}
	return s
}

// count logs and counts a finding that is new.
func (a *Auditor) count(shard uint32, class Class, finding string) {
	a.metrics.findings.WithLabelValues(string(class)).Inc()
	a.log.Error("audit finding", slog.Uint64("shard", uint64(shard)), slog.String("class", string(class)), slog.String("finding", finding))
}

// View is what the auditor knows of one shard, for people and metrics.
type View struct {
	Shard         uint32
	Index         uint64
	Finished      time.Time // of the last recount; zero before the first
	Effects, Keys uint64
	LanesChecked  uint64
	Findings      map[Class][]string
}

// Views are the shards that the auditor knows, in no order. One whose replica has
// left the node is none, though the next round may be minutes away. One that another
// node leads by now is, until then: its new leader may not have recounted it yet.
func (a *Auditor) Views() []View {
	held := map[uint32]bool{}
	for _, r := range a.cluster.Replicas() {
		held[r.Shard()] = true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]View, 0, len(a.shards))
	for shard, s := range a.shards {
		if !held[shard] {
			continue
		}
		v := View{
			Shard: shard, Index: s.index, Finished: s.finished, Effects: s.effects, Keys: s.keys,
			LanesChecked: s.lanesChecked,
			Findings:     map[Class][]string{Recount: s.recount, Replicas: slices.Sorted(maps.Values(s.replicas))},
		}
		for end, f := range s.lanes {
			v.Findings[end.class] = append(v.Findings[end.class], f.text)
		}
		list = append(list, v)
	}
	return list
}
