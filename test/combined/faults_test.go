package combined

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	points "writ/base/fault"
	"writ/sharding"
	"writ/test/helpers/virtual"
)

// faultActions returns the actions that affect machines, links and clocks.
func faultActions() []action {
	return []action{
		{"lose answers", 2, 1, loseAnswers},
		{"refuse steps", 2, 1, refuseSteps},
		{"delay commits", 2, 1, pauseAmidSlowCommits},
		{"kill all nodes", 2, 1, killAll},
		{"step a clock", 2, 1, stepClock},
		{"step all clocks", 2, 1, stepAllClocks},
		{"storm", 2, 3, storm},
		{"kill a node", 2, 1, func(w *world, r *rand.Rand) { w.takeDown(r, faultDuration(r), w.victim(r)) }},
		{"crash a node at its work", 3, 1, crashAtWork},
		{"freeze a node", 2, 1, freeze},
		{"stall a disk", 1, 1, stallDisk},
		{"fail a volume for a while", 1, 1, failVolume},
		{"fail a file for good", 1, 3, failFile},
		{"replace a disk", 1, 3, loseDisk},
		{"revert a disk", 1, 3, revertDisk},
		{"start a forgotten copy", 1, 3, drill},
		{"isolate a node", 2, 3, isolate},
		{"break a link", 2, 3, breakLink},
		{"slow a node's links", 1, 3, slowLinks},
		{"start with a wrong clock", 1, 1, startWithWrongClock},
		{"add or remove a node", 1, 3, resize},
		{"lose a node", 1, 3, loseNode},
	}
}

// victim returns the node that a fault strikes. Mostly that is a leader: the node that has run the latest handler.
func (w *world) victim(r *rand.Rand) *machine {
	if m, busy := pick(r, w.nodes...), w.application.busy; r.IntN(3) == 0 || !slices.Contains(w.nodes, busy) {
		return m
	}
	return w.application.busy
}

// startWork makes the next action meet a repaired entity, and in each kind a job and a burst of commands.
func (w *world) startWork(r *rand.Rand) {
	for len(w.affected(faulty, time.Now(), time.Now())) > w.minority() {
		w.pass(time.Second)
	}
	a := w.application
	repairEntity(w, r)
	for _, k := range a.all {
		a.startJob(r, k)
	}
	w.pass(between(r, 0, 2*time.Second))
	for _, k := range a.all {
		a.burst(r, entity.Ref{Tenant: tenants()[0], Kind: k.name, ID: idOf(r.IntN(busyEntities))}, 12)
	}
	w.pass(between(r, 0, 30*time.Millisecond))
}

// storm injects short faults in quick succession, each in the middle of a burst. Leaderships then end with
// entries in flight, and begin before the previous election has had all its effects.
func storm(w *world, r *rand.Rand) {
	for range 6 {
		burst(w, r)
		w.pass(between(r, 0, 30*time.Millisecond))
		pick(r, isolate, isolate, freeze, crashAtWork, refuseSteps)(w, r)
		w.pass(between(r, 500*time.Millisecond, 5*time.Second))
		w.endFaults()
	}
}

// harmSteps makes some nodes call harm at some fault points. The nodes do not count as faulty. Only a commit that
// is really harmed excuses anything, and only for the shards that its node leads.
func (w *world) harmSteps(machines []*machine, duration time.Duration, harm func() error, names ...points.Name) {
	set := func(harm func() error) {
		for _, m := range machines {
			for _, name := range names {
				m.harms[name] = harm
			}
		}
	}
	set(harm)
	w.inject(stepsHarmed, duration, func() { set(nil) }, machines...)
}

// failSteps makes the steps at some fault points fail at random for a while, and then always during an outage.
// Half of the time it strikes only one node, so that the shards of the others must stay available.
func (w *world) failSteps(r *rand.Rand, flaky, outage time.Duration, names ...points.Name) {
	oneIn, began, machines, where := pick(r, 2, 3, 6), time.Now(), w.nodes, "all nodes"
	if m := w.victim(r); r.IntN(2) == 0 {
		machines, where = []*machine{m}, m.name
	}
	w.describe("on %s, one in %d steps fails for %v, and then each one for %v, at %v", where, oneIn, flaky, outage, names)
	w.harmSteps(machines, flaky+outage, func() error {
		if time.Since(began) < flaky && r.IntN(oneIn) > 0 {
			return nil
		}
		return points.ErrInjected
	}, names...)
}

// loseAnswers lets work take effect without its caller learning of it, often for longer than a window.
// The next action seldom begins before then, because it might end the fault.
func loseAnswers(w *world, r *rand.Rand) {
	flaky, outage := between(r, 4*time.Second, 8*time.Second), between(r, 25*time.Second, time.Minute)
	w.failSteps(r, flaky, outage, points.AfterCommit, pick(r, points.AfterSend, points.MidBatch, points.AfterReply, points.AfterCall))
	w.pass(flaky + pick(r, 0, outage, outage, outage))
}

// refuseSteps makes work fail before it has an effect, while the work behind it goes on.
func refuseSteps(w *world, r *rand.Rand) {
	w.failSteps(r, time.Second+faultDuration(r), 0, points.BeforePropose, points.BeforeSend, points.ConsumerBeforeCommit, points.BeforeReply,
		points.BeforeCall, points.LanesRemoved, points.Tended, points.BeforeSwitch, points.AfterSwitch, points.Receive, points.Snapshot, points.Compacting)
}

// delayCommits makes records wait before they enter the log, so that later ones are decided on outdated data.
func delayCommits(w *world, r *rand.Rand, duration time.Duration) {
	w.describe("commits take up to two seconds for %v", duration)
	w.harmSteps(w.nodes, duration, func() error { <-time.After(between(r, 0, 2*time.Second)); return nil }, points.BeforePropose)
}

func faultDuration(r *rand.Rand) time.Duration {
	return pick(r, between(r, 0, 2*time.Second), between(r, 2*time.Second, 15*time.Second), between(r, 15*time.Second, 50*time.Second))
}

// beginOn starts a period that concerns some nodes. Without machines, it concerns the whole cluster.
func (w *world) beginOn(kind periodKind, machines ...*machine) (end func()) {
	end = w.begin(kind)
	p := w.timeline.periods[len(w.timeline.periods)-1]
	for _, m := range machines {
		p.nodes = append(p.nodes, m.name)
	}
	return end
}

// affected returns the nodes that periods of the given kinds concern between from and to.
func (w *world) affected(kinds periodKind, from, to time.Time) (nodes []string) {
	for _, p := range w.timeline.periods {
		if p.kind&kinds == 0 || !p.overlaps(from, to) {
			continue
		}
		nodes = append(nodes, p.nodes...)
		for _, m := range w.nodes {
			if p.nodes == nil {
				nodes = append(nodes, m.name)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// minority returns the number of nodes that every group can do without.
func (w *world) minority() int { return min(1, (len(w.nodes)-1)/2) }

// majorityConnected reports whether every group has had a healthy, connected majority between from and to.
func (w *world) majorityConnected(from, to time.Time) bool {
	return w.hadMajority(func(string) bool { return true }, from, to)
}

// servesAll reports whether every group must have answered since a time, as most subcommands need.
func (w *world) servesAll(since time.Time) bool {
	return w.majorityConnected(since, time.Now()) && !w.harmed(w.timeline.commitFailed, since, func(sharding.Range) bool { return true })
}

// hadMajority reports whether only a minority of a group's members was affected at any instant between from and to.
// A fault affects its nodes for recoveryTime after its end.
func (w *world) hadMajority(isMember func(node string) bool, from, to time.Time) bool {
	lost := func(at time.Time) bool {
		members := slices.DeleteFunc(w.affected(faulty|restarting, at.Add(-recoveryTime), at), func(node string) bool { return !isMember(node) })
		return len(members) > w.minority()
	}
	return !lost(from) && !slices.ContainsFunc(w.timeline.periods, func(p *period) bool { return p.from.After(from) && !p.from.After(to) && lost(p.from) })
}

// takeDown kills those of the nodes that run, all at the same instant, and starts them again later. Half of
// the time their peers get no resets until then, as when a machine is off.
func (w *world) takeDown(r *rand.Rand, duration time.Duration, machines ...*machine) {
	machines = slices.DeleteFunc(slices.Clone(machines), func(m *machine) bool { return m.node == nil || m.process.dead })
	for _, m := range machines {
		m.process.frozen, m.process.dead = true, true
	}
	for _, m := range machines {
		heal, how := func() {}, "down"
		if r.IntN(2) == 0 {
			links := append(w.linksOf(m, "send or receive"), virtual.Link{From: m.name}, virtual.Link{To: m.name})
			heal, how = w.network.Cut(links...), "off"
			// A machine that is off retransmits nothing. Nodes and workers must tolerate its late data anyway,
			// but the processor would take a request for a new one after its key window.
			w.network.Lose(m.name, processorAddress)
		}
		w.describe("%s is %s for %v", m.name, how, duration)
		w.inject(faulty, duration+time.Microsecond, func() { <-time.After(time.Microsecond); heal(); w.startNode(m) }, m)
		w.killNode(m)
	}
}

// atWork calls strike just before one of a node's next writes or syncs, if there is one within a minute.
// Later actions go on meanwhile, so this can hit a step of a split, a compaction or a deploy.
func (w *world) atWork(r *rand.Rand, m *machine, kind ioKind, strike func()) {
	left := 1 + r.IntN(pick(r, 3, 20))
	w.describe("%s is struck at %s number %d", m.name, kind, left)
	m.beforeIO = func(next ioKind) {
		if next == kind {
			left--
		}
		if p := m.process; left == 0 {
			m.beforeIO, p.frozen = nil, true
			(*process)(nil).run(strike)
		}
	}
	w.inject(0, time.Minute, func() { m.beforeIO = nil }, m)
}

func crashAtWork(w *world, r *rand.Rand) {
	if m := w.victim(r); m.node != nil {
		kind := pick(r, networkWrite, fileWrite, logSync, fileSync, directorySync, directorySync, rareStep, rareStep)
		w.atWork(r, m, kind, func() {
			if w.count("crashes at a " + string(kind)); kind == rareStep {
				w.count(faultAt(m.process.point))
			}
			w.takeDown(r, faultDuration(r), m)
		})
	}
}

// killAll cuts the power of the whole cluster, just as a node sends something.
func killAll(w *world, r *rand.Rand) {
	if m := w.victim(r); m.node != nil {
		w.atWork(r, m, networkWrite, func() { w.takeDown(r, faultDuration(r), w.nodes...) })
	}
}

// freeze stops a node's process for a while, as SIGSTOP or the migration of a virtual machine would.
func freeze(w *world, r *rand.Rand) {
	m, duration := w.victim(r), faultDuration(r)
	if m.node == nil || m.process.frozen {
		return
	}
	p := m.process
	w.atWork(r, m, pick(r, networkWrite, logSync), func() {
		w.describe("%s is frozen for %v", m.name, duration)
		thaw := func() {
			if !p.dead {
				simulation.thaw(p)
			}
		}
		timer := time.AfterFunc(duration, thaw) // the driver may be waiting for this node
		w.inject(faulty, duration, func() { timer.Stop(); thaw() }, m)
	})
}

func stallDisk(w *world, r *rand.Rand) {
	m, duration := w.victim(r), faultDuration(r)
	w.describe("the disk of %s stalls for %v", m.name, duration)
	until := later(m.disk.stalledUntil, time.Now().Add(duration))
	m.disk.stalledUntil = until
	w.inject(faulty|diskStalled, time.Until(until), func() { <-time.After(time.Until(until)) }, m)
}

// loseDisk replaces one node's disk. It first waits until the cluster can afford to lose one.
func loseDisk(w *world, r *rand.Rand) {
	m := w.spareNode(r)
	defer w.beginOn(faulty, m)()
	w.describe("%s starts with an empty disk", m.name)
	w.killNode(m)
	w.replaceDisk(m)
	w.pass(faultDuration(r))
	w.startNode(m)
	w.awaitReady(w.nodes...)
}

// spareNode ends all faults, and returns a node that the cluster says it can do without.
func (w *world) spareNode(r *rand.Rand) *machine {
	w.endFaults()
	w.awaitReady(w.nodes...)
	m := pick(r, w.nodes...)
	w.awaitSafeStop(m)
	return m
}

// resize adds a node to a cluster of three, or removes one from a cluster of four.
func resize(w *world, r *rand.Rand) {
	if len(w.nodes) == 3 {
		w.addNode()
		return
	}
	m := w.spareNode(r)
	w.describe("%s leaves", m.name)
	defer w.beginOn(restarting, m)()
	w.removeNode(m)
	w.killNode(m)
}

// loseNode kills a node that stays dead, and later removes it. In a cluster of three, another node joins first.
func loseNode(w *world, r *rand.Rand) {
	m := w.spareNode(r)
	w.describe("%s is lost", m.name)
	defer w.beginOn(faulty, m)()
	w.killNode(m)
	w.noteLoss(m)
	w.pass(faultDuration(r))
	if len(w.nodes) == 3 {
		w.addNode()
	}
	w.pass(faultDuration(r))
	w.removeNode(m)
}

func (w *world) addNode() {
	m := w.addMachine(w.newCause("added"), w.release())
	w.describe("%s joins", m.name)
	defer w.beginOn(restarting, m)()
	w.startNode(m)
	w.awaitReady(m)
}

func (w *world) removeNode(m *machine) {
	w.nodes = slices.DeleteFunc(slices.Clone(w.nodes), func(other *machine) bool { return other == m })
	if out := w.writ("cluster", "remove", m.name, "--wait", "5m"); out.status != 0 {
		w.must(violated("a node can be removed", "%v", out))
	}
}

// linksOf returns the links on which a node can "send", "receive", or "send or receive".
func (w *world) linksOf(m *machine, direction string) (links []virtual.Link) {
	for _, other := range w.nodes {
		if other != m && direction != "receive" {
			links = append(links, virtual.Link{From: m.name, To: other.name})
		}
		if other != m && direction != "send" {
			links = append(links, virtual.Link{From: other.name, To: m.name})
		}
	}
	return links
}

func isolate(w *world, r *rand.Rand) {
	m, duration, direction := w.victim(r), faultDuration(r), pick(r, "send or receive", "send", "receive")
	w.describe("%s cannot %s for %v", m.name, direction, duration)
	w.inject(faulty, duration, w.network.Cut(w.linksOf(m, direction)...), m)
}

// breakLink counts as a fault of one end, because the other nodes are still a connected majority.
func breakLink(w *world, r *rand.Rand) {
	order, duration := r.Perm(len(w.nodes)), between(r, 10*time.Second, 2*time.Minute)
	a, b := w.nodes[order[0]], w.nodes[order[1]]
	w.describe("the link between %s and %s is broken for %v", a.name, b.name, duration)
	w.inject(faulty, duration, w.network.Cut(virtual.Link{From: a.name, To: b.name}, virtual.Link{From: b.name, To: a.name}), a)
}

func slowLinks(w *world, r *rand.Rand) {
	m, duration, delay := w.victim(r), faultDuration(r), between(r, 20*time.Millisecond, 600*time.Millisecond)
	w.describe("the links of %s take %v longer for %v", m.name, delay, duration)
	m.linkDelay += delay
	w.inject(faulty|linksSlow, duration, func() { m.linkDelay -= delay }, m)
}

// clockStepHold is how long a node distrusts a clock that has jumped.
const clockStepHold = time.Minute

func stepClock(w *world, r *rand.Rand) { w.shiftClocks(r, faultDuration(r), w.victim(r)) }

// stepAllClocks is the fault of a time server. It outlasts most windows, and ends before the nodes accept the new
// time. Other actions seldom overlap with it, because a node that restarts believes its clock.
func stepAllClocks(w *world, r *rand.Rand) {
	for w.clockSteppedLately() {
		w.pass(time.Second)
	}
	duration := between(r, clockStepHold/2, clockStepHold-5*time.Second)
	w.shiftClocks(r, duration, w.nodes...)
	w.pass(pick(r, 0, duration, duration, duration))
}

func (w *world) clockSteppedLately() bool {
	return w.was(clockWrong|clockHeld, time.Now().Add(-clockStepHold), time.Now())
}

func startWithWrongClock(w *world, r *rand.Rand) {
	m, down := pick(r, w.nodes...), between(r, 0, 3*time.Second)
	w.takeDown(r, down, m)
	w.shiftClocks(r, down+faultDuration(r), m)
}

func (w *world) shiftClocks(r *rand.Rand, duration time.Duration, machines ...*machine) {
	step := pick(r, 3*time.Second, 10*time.Minute, 24*time.Hour, 365*24*time.Hour) * pick[time.Duration](r, 1, 1, -1)
	overlaps := w.clockSteppedLately()
	for _, m := range machines {
		w.describe("the clock of %s is off by %v for %v", m.name, step, duration)
		m.clockError.Add(int64(step))
		w.noteGuess(m)
	}
	if overlaps { // together, the steps can last long enough to be accepted
		w.noteWrongClocks()
	}
	began := time.Now()
	if len(machines) == len(w.nodes) {
		w.begin(allClocksWrong)
	}
	if slices.ContainsFunc(w.nodes, func(m *machine) bool { return m.clockError.Load() == 0 }) { // two steps can cancel out
		w.endAll(allClocksWrong)
	}
	correct := sync.OnceFunc(func() {
		w.endAll(allClocksWrong)
		for _, m := range machines {
			m.clockError.Add(-int64(step))
		}
		if w.was(clockBelieved|clockHeld, began, time.Now()) { // the correction then looks like a jump
			time.AfterFunc(clockStepHold+clockTolerance, w.begin(faulty|clockHeld))
		}
		if !slices.ContainsFunc(w.nodes, func(m *machine) bool { return m.clockError.Load() != 0 }) {
			w.endAll(clockBelieved)
		}
	})
	time.AfterFunc(duration, correct) // the driver may be busy
	w.inject(faulty|clockWrong, duration, correct, machines...)
}

// firstProbes is how long a node that starts may need to compare its clock with the others.
const firstProbes = 11 * time.Second

// timeMayBeWrong reports whether a node may have had no way to know the true time between from and to. That includes
// a node that has started without a healthy majority: it may see only one other clock, which is wrong.
func (w *world) timeMayBeWrong(from, to time.Time) bool {
	return w.was(clockBelieved|clockHeld|clockGuessed, from, to) || slices.ContainsFunc(w.nodes, func(m *machine) bool {
		probed := m.startedAt.Add(firstProbes)
		stillWrong := w.was(clockWrong, later(m.startedAt, from.Add(-recoveryTime)), probed) // one period must reach both times
		return stillWrong && !w.majorityConnected(m.startedAt, probed)
	})
}

// noteGuess records the time in which a node that has just started cannot know that its clock is wrong.
func (w *world) noteGuess(m *machine) {
	if left := firstProbes - time.Since(m.startedAt); left > 0 && m.clockError.Load() != 0 {
		time.AfterFunc(left, w.begin(clockGuessed))
	}
}

// noteWrongClocks records that the nodes may believe a wrong clock, unless most clocks are right.
func (w *world) noteWrongClocks() {
	right := slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return m.clockError.Load() != 0 })
	if 2*len(right) <= len(w.nodes) {
		w.begin(clockBelieved) // until all clocks are right
	}
}
