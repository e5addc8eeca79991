package background

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/sink"
	"writ/base/problem"
	"writ/internal/node/localnode"
	"writ/internal/services/guarantee"
	"writ/internal/services/verify"
	"writ/persistence/replica"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
)

// WatcherConfig holds the parts of a node that a [Watcher] observes.
type WatcherConfig struct {
	*localnode.Node
	Auditor *verify.Auditor
	Sinks   *sink.Set
	// Window and RetryHorizon are this node's settings, which may differ from the cluster's contract.
	Window, RetryHorizon time.Duration
	// Problems returns the problems of the components that the watcher does not know. It may read a store.
	Problems func(*localnode.Parts) []*writv1.Problem
}

// Watcher evaluates the preconditions of the exactly-once guarantee and lists the node's problems, once per
// second. It keeps the latest result.
type Watcher struct {
	node WatcherConfig

	last     atomic.Pointer[writv1.Guarantee] // never changed once stored
	started  atomic.Bool                      // set a tick after the node has first seen the meta group
	checking sync.Mutex
	judge    *guarantee.Judge
	survey   atomic.Pointer[Survey] // never changed once stored
}

// watchEvery is the time between two evaluations.
const watchEvery = time.Second

// NewWatcher returns a watcher. Call Run to keep its view current, and RunSurveys once the node has its parts.
func NewWatcher(n WatcherConfig) *Watcher {
	w := &Watcher{node: n, judge: guarantee.NewJudge(n.ID, n.Log)}
	w.last.Store(&writv1.Guarantee{})
	w.survey.Store(&Survey{})
	return w
}

// Run evaluates the preconditions of the exactly-once guarantee once per second, until the context ends.
func (w *Watcher) Run(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		w.check(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if !problem.Has(w.last.Load().GetProblems(), problem.MetaUnavailable) {
				w.started.Store(true)
			}
		}
	}
}

// View returns this node's latest evaluation of the exactly-once guarantee. The caller must not modify it.
func (w *Watcher) View() *writv1.Guarantee {
	// While the node starts, the stored result may be from before it became ready.
	if !w.started.Load() {
		w.check(time.Now())
	}
	return w.last.Load()
}

// Survey returns the latest survey of the shards that this node leads. The caller must not change it.
func (w *Watcher) Survey() *Survey { return w.survey.Load() }

func (w *Watcher) check(now time.Time) {
	w.checking.Lock()
	defer w.checking.Unlock()
	w.last.Store(w.judge.View(w.observe(), now))
}

// countLeaderships tells the scheduler which part of its replicas the node leads.
func (w *Watcher) countLeaderships(p *localnode.Parts) {
	replicas := p.Host.Replicas()
	led := 0
	for _, r := range replicas {
		if r.Leadership() != nil {
			led++
		}
	}
	w.node.Tasks.SetLed(led, len(replicas))
}

// observe collects the facts from which the preconditions of the exactly-once guarantee are evaluated.
func (w *Watcher) observe() guarantee.Observation {
	n := w.node
	o := guarantee.Observation{
		Node: n.ID, Disk: n.Disk.Reason(), Clock: n.Clocks.Status().Problem, Audits: n.Auditor.Views(), Sinks: n.Sinks.Statuses(),
		BrokenLinks: n.Mesh.Broken(), LargePacketLoss: n.Slowness.LargePacketLoss(), Kinds: n.Schemas.Reason(),
	}
	p := n.Parts()
	if p == nil {
		o.Meta = "this node has not joined its cluster yet"
		return o
	}
	w.countLeaderships(p)
	if n.DiskCap.Reached() {
		o.DiskCap = fmt.Sprintf("it uses %d MiB of its cap of %d MiB (--disk-max-mb), and refuses commands that need more", n.DiskCap.Used()>>20, n.DiskCap.Max>>20)
	}
	// Call Ready before State, so that the state is at least as new as Ready's answer.
	ok, reason := p.Meta.Ready()
	state := p.Meta.State()
	if !ok {
		o.Meta = reason
	} else if p.Meta.Leader() == "" {
		o.Meta = "the meta group has no leader"
	}
	o.Contract = state.GetContract()
	if o.Contract != nil {
		o.Drift, o.Windows = guarantee.Drift(o.Contract, n.Window, n.RetryHorizon), guarantee.Windows(o.Contract, n.Registry)
	}
	o.Replicate, o.State = guarantee.WantedReplicas(state), state
	o.Others = slices.Concat(w.nodeProblems(p, state), metaProblems(state, n.Clocks.ClusterTime()), w.sinkProblems(o.Sinks), w.Survey().problems)
	for _, place := range n.Placements(state) {
		s := observeShard(n.Node, p, place.GetShard())
		o.Shards, o.Others = append(o.Shards, s), append(o.Others, lagProblems(s)...)
	}
	return o
}

func observeShard(n *localnode.Node, p *localnode.Parts, shard uint32) guarantee.ObservedShard {
	s := guarantee.ObservedShard{Shard: shard}
	s.Leader, _ = n.Table.Leader(shard)
	for _, node := range n.Table.Replicas(shard) {
		if !n.Alive(node) {
			s.Dead = append(s.Dead, node)
		}
	}
	s.Problem = p.Replicas.Unopened(shard)
	r := p.Host.Replica(shard)
	if r == nil {
		s.Missing = n.MissingChild(shard)
		return s
	}
	st := r.Status()
	if st.State != replica.Serving && st.State != replica.Opening {
		s.Problem = string(st.State) + ": " + st.Reason
	}
	s.Behind = replicasBehind(n, st)
	s.Leads = r.Leadership() != nil
	if !s.Leads {
		return s
	}
	s.Voters = len(st.Voters)
	for _, v := range st.Voters {
		if n.Alive(v.Node) {
			s.Live++
		}
	}
	return s
}

// replicasBehind returns the live replicas of a shard that this node knows to be behind: its own, and those that
// follow it.
func replicasBehind(n *localnode.Node, st replica.Status) (behind []guarantee.LaggingReplica) {
	for i, s := range slices.Concat(st.Voters, st.Learners) {
		lag := st.FollowerLag[s.Node]
		if s.Node == n.ID {
			lag = st.Lag
		}
		if lag >= cluster.BehindAfter && n.Alive(s.Node) {
			behind = append(behind, guarantee.LaggingReplica{Node: s.Node, Lag: lag, Votes: i < len(st.Voters)})
		}
	}
	return behind
}
