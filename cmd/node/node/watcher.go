package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"writ/internal/admin/guarantee"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// watcher looks at the preconditions of the guarantee once a second and keeps this
// node's view of them.
type watcher struct {
	node *Node

	last    atomic.Pointer[writv1.Guarantee] // never changed once stored
	ticked  atomic.Bool
	looking sync.Mutex
	judge   *guarantee.Judge
	// oldest are the acceptance times of the oldest rows, by shards led here.
	oldest atomic.Pointer[map[uint32]time.Time]
}

// watchEvery is the pace; an alert sees a change one scrape later.
const watchEvery = time.Second

func newWatcher(n *Node) *watcher {
	w := &watcher{node: n, judge: guarantee.NewJudge(n.cfg.ID, n.log)}
	w.last.Store(&writv1.Guarantee{})
	w.oldest.Store(&map[uint32]time.Time{})
	return w
}

// run looks until the context ends.
func (w *watcher) run(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		w.look(time.Now())
		w.lookAtRows(ctx)
		if p := w.node.parts(); p != nil {
			w.node.checkStart(p)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.ticked.Store(true)
		}
	}
}

// view is this node's view. It must not be changed.
func (w *watcher) view() *writv1.Guarantee {
	if !w.ticked.Load() { // a node may be ready before the second look
		w.look(time.Now())
	}
	return w.last.Load()
}

func (w *watcher) look(now time.Time) {
	w.looking.Lock()
	defer w.looking.Unlock()
	w.last.Store(w.judge.View(w.node.observe(), now))
}

// lookAtRows finds the oldest row of every shard led here.
func (w *watcher) lookAtRows(ctx context.Context) {
	p := w.node.parts()
	if p == nil {
		return
	}
	oldest := map[uint32]time.Time{}
	for _, r := range p.host.Replicas() {
		store := r.Store()
		if r.Leadership() == nil || store == nil {
			continue
		}
		if store.Meta().GetCounters().GetRowsPending() == 0 {
			oldest[r.Shard()] = time.Time{}
			continue
		}
		at, err := store.OldestRow(ctx)
		switch {
		case err != nil: // the store is being closed, or has told of its trouble
		case at == 0:
			oldest[r.Shard()] = time.Time{}
		default:
			oldest[r.Shard()] = time.Unix(0, at)
		}
	}
	w.oldest.Store(&oldest)
}

// observe collects what the preconditions are judged by.
func (n *Node) observe() guarantee.Observation {
	o := guarantee.Observation{Disk: n.disk.Reason(), Audits: n.auditor.Views(), Sinks: n.sinks.Statuses()}
	p := n.parts()
	if p == nil {
		o.Meta = "this node has not joined its cluster yet"
		return o
	}
	ok, reason := p.meta.Ready() // first: it says nothing of a state read before
	state := p.meta.State()
	if !ok {
		o.Meta = reason
	} else if p.meta.Leader() == "" {
		o.Meta = "the meta group has no leader"
	}
	if o.Contract = state.GetContract(); o.Contract != nil {
		o.Drift, o.Windows = guarantee.Drift(o.Contract, n.cfg.Window, n.cfg.RetryHorizon), guarantee.Windows(o.Contract, n.registry)
	}
	o.Replicate = guarantee.WantedReplicas(state)
	for _, placed := range state.GetShards() {
		o.Shards = append(o.Shards, n.observeShard(p, placed))
	}
	return o
}

func (n *Node) observeShard(p *parts, placed *nodev1.ShardPlacement) guarantee.ObservedShard {
	shard := placed.GetShard()
	s := guarantee.ObservedShard{Shard: shard}
	s.Leader, _ = n.table.Leader(shard)
	for _, r := range placed.GetReplicas() {
		if !n.alive(r.GetNode()) {
			s.Dead = append(s.Dead, r.GetNode())
		}
	}
	r := p.host.Replica(shard)
	if r == nil {
		return s
	}
	st := r.Status()
	if st.State != replica.Serving && st.State != replica.Opening {
		s.Trouble = string(st.State) + ": " + st.Reason
	}
	if s.Leads = r.Leadership() != nil; !s.Leads {
		return s
	}
	s.Voters = len(st.Voters)
	for _, v := range st.Voters {
		if n.alive(v.Node) {
			s.Live++
		}
	}
	return s
}

// alive reports whether gossip has the node alive; this one is.
func (n *Node) alive(name string) bool {
	m, known := n.gossip.Lookup(name)
	return name == n.cfg.ID || (known && m.Alive)
}
