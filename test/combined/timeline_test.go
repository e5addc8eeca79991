package combined

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"writ/actors/entity"
	"writ/sharding"
)

// timeline records what was done to the cluster and when, by the true time. The checks use it to
// decide what the manual allows at that moment. The world's mutex guards it.
type timeline struct {
	periods    []*period
	deploys    []*deploy
	recoveries []*restoreReport
	replicas   map[string][]uint32 // by node: the shards that it has had so far
	logged     []replicaEvent
	leaders    map[uint32]string // by shard: the node that has begun to lead it last
	ledAt      time.Time         // when any shard last got a leader
	// These maps hold, by shard, when a fault last made a commit of its leader fail or wait.
	commitFailed, commitDelayed map[uint32]time.Time
}

func newTimeline() timeline {
	return timeline{
		replicas: map[string][]uint32{}, leaders: map[uint32]string{},
		commitFailed: map[uint32]time.Time{}, commitDelayed: map[uint32]time.Time{},
	}
}

// replicaEvent records that a node has opened, split or dropped its replica of a shard.
type replicaEvent struct {
	node    string
	shard   uint32
	dropped bool
	at      time.Time
}

// periodKind is a set of reasons for which a period is not normal.
type periodKind uint

const (
	// faulty means that a machine, its links or its clock do not work, so calls that need it may fail or wait.
	faulty periodKind = 1 << iota
	// stepsHarmed means that steps fail or wait at some fault points, so background work may be late.
	stepsHarmed
	// restarting means that a node is stopped on purpose, which is no fault.
	restarting
	// linksSlow means that a call can take longer than one attempt of the client.
	linksSlow
	// diskStalled means that the syncs of a node hang.
	diskStalled
	// workersDown means that the kinds of the app cannot handle messages.
	workersDown
	// sinkUndeclared means that the app is removed, and with it the only declaration of the sink's settings.
	sinkUndeclared
	// kindWindowChanged means that the contract may give the first kind a longer window.
	kindWindowChanged
	// clusterWindowChanged means that the contract may give sinks a longer window.
	clusterWindowChanged
	// clockWrong means that the clock of at least one node is wrong.
	clockWrong
	// allClocksWrong means that no node has the right time.
	allClocksWrong
	// clockBelieved means that a clock is wrong, and the nodes may have no way to tell.
	clockBelieved
	// clockHeld means that a node has believed a wrong clock, and does not trust the corrected one yet.
	clockHeld
	// clockGuessed means that a node has just started, and has not compared its wrong clock with others yet.
	clockGuessed
	// logDiscarded means that Raft log entries may be gone from all replicas.
	logDiscarded
	// paused means that an operator had paused a sink, a source or lanes.
	paused
	// rolledBack covers the time from a restored shard's cut to the resume. Commands of that time may be lost.
	rolledBack
	// unrelatedCuts is rolledBack for a forced recovery, whose shards can be from different moments.
	unrelatedCuts
	// splitting means that "writ cluster split" is waiting for the shards that it has ordered.
	splitting

	// anyFault includes every fault of the cluster.
	anyFault = faulty | stepsHarmed
)

type period struct {
	kind     periodKind
	nodes    []string       // the nodes that it concerns, or nil for the whole cluster
	from, to time.Time      // to is zero while the period lasts
	hashes   sharding.Range // for rolledBack: the range of the shard that it concerns
	window   time.Duration  // for kindWindowChanged and clusterWindowChanged: the new window
}

func (p *period) overlaps(from, to time.Time) bool {
	return !p.from.After(to) && (p.to.IsZero() || !p.to.Before(from))
}

// undoes reports whether one of the periods may have undone what happened to an entity between from and to.
func undoes(periods []*period, ref entity.Ref, from, to time.Time) bool {
	return slices.ContainsFunc(periods, func(p *period) bool { return p.kind&rolledBack != 0 && p.overlaps(from, to) && owns(ref)(p.hashes) })
}

// deploy is the time during which any node may have run a release.
type deploy struct {
	release  release
	from, to time.Time // to is zero while a node runs it
}

// begin starts a period now, and returns the function that ends it.
func (w *world) begin(kind periodKind) (end func()) {
	return w.record(&period{kind: kind, from: time.Now()})
}

// record adds periods to the timeline, and returns the function that ends them.
func (w *world) record(periods ...*period) (end func()) {
	w.noteReplicas()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timeline.periods = append(w.timeline.periods, periods...)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, p := range periods {
			p.to = time.Now()
		}
	}
}

// was reports whether a period of one of the kinds overlaps the time between from and to.
func (w *world) was(kinds periodKind, from, to time.Time) bool {
	return w.countPeriods(kinds, from, to) > 0
}

// countPeriods counts the periods of the given kinds that overlap the time between from and to.
func (w *world) countPeriods(kinds periodKind, from, to time.Time) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.timeline.periods {
		if p.kind&kinds != 0 && p.overlaps(from, to) {
			n++
		}
	}
	return n
}

// endAll ends the periods of a kind that still last.
func (w *world) endAll(kind periodKind) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.timeline.periods {
		if p.kind == kind && p.to.IsZero() {
			p.to = time.Now()
		}
	}
}

// lasted reports whether one period of a kind has lasted from a time until now.
func (w *world) lasted(kind periodKind, since time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.timeline.periods, func(p *period) bool { return p.kind&kind != 0 && p.from.Before(since) && p.to.IsZero() })
}

// serves reports whether an entity must have been available since a time. Only the faults of nodes that have had
// a replica of its shard count, those of its workers, and commits of its shard that have failed lately.
func (w *world) serves(ref entity.Ref, since time.Time) bool {
	w.noteReplicas()
	holds := func(node string) bool {
		return slices.ContainsFunc(w.timeline.replicas[node], func(shard uint32) bool { return w.tree.Range(shard).Contains(sharding.Hash(ref)) })
	}
	return w.hadMajority(holds, since, time.Now()) && !w.mayAwaitMeta(holds, since) && w.hasWorkers(ref, since) &&
		!w.harmed(w.timeline.commitFailed, time.Now().Add(-recoveryTime), owns(ref))
}

// mayAwaitMeta reports whether one of some nodes may still have waited for the meta group since a time. A node that
// restarts opens no replica until it has caught up with that group.
func (w *world) mayAwaitMeta(matters func(node string) bool, since time.Time) bool {
	if w.majorityConnected(since, time.Now()) {
		return false
	}
	var returns []time.Time
	w.mu.Lock()
	for _, p := range w.timeline.periods {
		if p.kind&(faulty|restarting) != 0 && !p.to.IsZero() && slices.ContainsFunc(p.nodes, matters) {
			returns = append(returns, p.to)
		}
	}
	w.mu.Unlock()
	return slices.ContainsFunc(returns, func(at time.Time) bool { return !w.majorityConnected(at, at) })
}

// owns returns a function that reports whether a shard's range has an entity.
func owns(ref entity.Ref) func(sharding.Range) bool {
	return func(hashes sharding.Range) bool { return hashes.Contains(sharding.Hash(ref)) }
}

// noteCommit records what a fault has done to a commit of a node. A fault point does not know its shard, so
// this counts for each shard that the node leads.
func (w *world) noteCommit(m *machine, failed, delayed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for shard, leader := range w.timeline.leaders {
		if leader == m.name && failed {
			w.timeline.commitFailed[shard] = time.Now()
		}
		if leader == m.name && delayed {
			w.timeline.commitDelayed[shard] = time.Now()
		}
	}
}

// harmed reports whether commitFailed or commitDelayed has an entry since a time, for a shard that matters.
func (w *world) harmed(commits map[uint32]time.Time, since time.Time, matters func(sharding.Range) bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for shard, at := range commits {
		if !at.Before(since) && matters(w.tree.Range(shard)) {
			return true
		}
	}
	return false
}

// hasWorkers reports whether an entity needs no workers, or has had them since a time.
func (w *world) hasWorkers(ref entity.Ref, since time.Time) bool {
	h := w.application.entities[ref]
	return h == nil || !h.kind.inWorker || !w.was(workersDown, since.Add(-recoveryTime), time.Now())
}

// noteReplicas records the shards whose files the nodes have.
func (w *world) noteReplicas() {
	for _, m := range w.nodes {
		files, _ := os.ReadDir(filepath.Join(m.dir, "shards")) // a new node has none
		for _, f := range files {
			var shard uint32
			if n, _ := fmt.Sscanf(f.Name(), "shard-%d-", &shard); n == 1 && !slices.Contains(w.timeline.replicas[m.name], shard) {
				w.timeline.replicas[m.name] = append(w.timeline.replicas[m.name], shard)
			}
		}
	}
}

var replicaLine = regexp.MustCompile(`msg="?(replica opened|shard split|replica dropped|leading)"? node=(\S+) shard=(\d+)`)

// noteReplicaEvent records the replicaEvent or the new leader that a line of a node's log reports, if any.
func (w *world) noteReplicaEvent(line []byte) {
	found := replicaLine.FindSubmatch(line)
	if found == nil {
		return
	}
	number, _ := strconv.ParseUint(string(found[3]), 10, 32) // the pattern has matched digits
	what, node, shard := string(found[1]), string(found[2]), uint32(number)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch what {
	case "leading":
		w.timeline.leaders[shard] = node
		w.timeline.ledAt = time.Now()
		return
	case "shard split":
		delete(w.timeline.leaders, shard)
	}
	w.timeline.logged = append(w.timeline.logged, replicaEvent{node, shard, what == "replica dropped", time.Now()})
}

// leaderChanged reports whether any shard has got a new leader since a time.
func (w *world) leaderChanged(since time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.timeline.ledAt.After(since)
}

// gainedReplica reports whether a node has opened a replica since a time, or got two from a split.
func (w *world) gainedReplica(node string, since time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.timeline.logged, func(e replicaEvent) bool { return e.node == node && !e.dropped && e.at.After(since) })
}

// lastReplicated returns the latest time before which every replica is known to have all commits. That holds when
// the cluster has settled, and after a calm period in which no replica has come or gone.
func (w *world) lastReplicated() time.Time {
	const lag = time.Second // until a healthy follower has synced an entry
	for at := time.Now().Add(-lag); at.After(w.settledAt); at = at.Add(-lag) {
		from, to := at.Add(-recoveryTime), at.Add(lag)
		moved := slices.ContainsFunc(w.timeline.logged, func(e replicaEvent) bool { return e.at.After(from) && !e.at.After(to) })
		if !moved && !w.was(anyFault|restarting, from, to) {
			return at
		}
	}
	return w.settledAt
}

// keptReplica reports whether a node has had a replica of a shard, or of its ancestors, from a time until now.
// Replicas from before diskSince were on another disk.
func (w *world) keptReplica(node string, shard uint32, diskSince, from time.Time) (kept bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.timeline.logged {
		if e.node == node && !e.at.Before(diskSince) && w.tree.Covers(e.shard, shard) {
			kept = !e.dropped && (kept || e.at.Before(from))
		}
	}
	return kept
}

// noteLoss records that the replicas of a node that stays dead are gone.
func (w *world) noteLoss(m *machine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.timeline.logged {
		if e.node == m.name && !e.dropped {
			w.timeline.logged = append(w.timeline.logged, replicaEvent{e.node, e.shard, true, time.Now()})
		}
	}
}

// replacedAll reports whether all replicas of a shard were dropped since a time, and their logs with them.
func (w *world) replacedAll(shard string, since time.Time) bool {
	const replicas = 3
	w.mu.Lock()
	defer w.mu.Unlock()
	kept, dropped := map[string]bool{}, map[string]bool{}
	for _, e := range w.timeline.logged {
		switch {
		case fmt.Sprint(e.shard) != shard:
		case !e.at.After(since):
			kept[e.node] = !e.dropped
		case e.dropped:
			kept[e.node], dropped[e.node] = false, true
		}
	}
	return len(dropped) >= replicas && !slices.ContainsFunc(w.nodes, func(m *machine) bool { return kept[m.name] })
}

// beginDeploy records that a release may run from now on. finish records that it has replaced the previous one, or
// that it has never run.
func (w *world) beginDeploy(r release) (finish func(deployed bool)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.timeline.deploys
	w.timeline.deploys = append(before, &deploy{release: r, from: time.Now()})
	return func(deployed bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if deployed {
			before[len(before)-1].to = time.Now()
		} else {
			w.timeline.deploys = before
		}
	}
}

// longestSet returns the longest window that the periods of some kinds may have put into the contract by a time.
func (w *world) longestSet(kinds periodKind, by time.Time) (window time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.timeline.periods {
		if p.kind&kinds != 0 && !p.from.After(by) {
			window = max(window, p.window)
		}
	}
	return window
}

// healthySince reports whether no fault has affected the cluster since a time. Deploys, splits and
// other planned operations are not faults.
func (w *world) healthySince(t time.Time) bool {
	return !w.was(anyFault, t.Add(-recoveryTime), time.Now())
}

// deploysSince returns the deploys whose release may have run at some time since t, oldest first.
func (w *world) deploysSince(t time.Time) (deploys []deploy) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.timeline.deploys {
		if d.to.IsZero() {
			deploys = append(deploys, deploy{d.release, d.from, time.Now()})
		} else if !d.to.Before(t) {
			deploys = append(deploys, *d)
		}
	}
	return deploys
}

// release returns the release that was deployed last.
func (w *world) release() release {
	deploys := w.deploysSince(time.Now())
	return deploys[len(deploys)-1].release
}

// valuesSince returns the values that an option has had since a time.
func valuesSince[T comparable](w *world, o option[T], since time.Time) (values []T) {
	for _, d := range w.deploysSince(since) {
		values = append(values, o.of(d.release))
	}
	return values
}

// outlived reports whether something that was written at one time has been older than a lifetime option, before
// another time and while that value was deployed. A lifetime of 0 means no limit.
func (w *world) outlived(lifetime option[time.Duration], written, until time.Time) bool {
	return slices.ContainsFunc(w.deploysSince(written), func(d deploy) bool {
		return lifetime.of(d.release) > 0 && !d.from.After(until) && min(d.to.Sub(written), until.Sub(written)) >= lifetime.of(d.release)
	})
}
