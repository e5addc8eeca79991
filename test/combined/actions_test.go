package combined

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// action is something that happens to the cluster. The driver calls do, which should take all its
// choices from r and describe them.
type action struct {
	name     string
	weight   int // how often it is chosen, relative to the other actions that a seed enables
	minNodes int
	do       func(w *world, r *rand.Rand)
}

// allActions returns the actions. Each seed enables a random subset of them.
func allActions() []action {
	return []action{
		{"kill a node", 2, 1, killOne},
		{"kill all nodes", 1, 3, killAll},
		{"replace a disk", 1, 3, loseDisk},
		{"isolate a node", 2, 3, isolate},
		{"break a link", 2, 3, breakLink},
		{"step a clock", 2, 1, stepClock},
		{"deploy", 5, 1, deployChange},
		{"roll back", 1, 1, rollBack},
		{"deploy a breaking change", 1, 1, deployBreaking},
		{"repair an entity", 1, 1, repairNote},
		{"deploy an app", 2, 1, deployApp},
		{"kill the workers", 1, 1, killWorkers},
		{"change the contract", 1, 1, changeContract},
		{"split a shard", 2, 1, split},
		{"move a shard", 1, 3, move},
		{"compact", 1, 1, compact},
		{"drain a node", 1, 3, drain},
		{"pause delivery", 1, 1, pauseDelivery},
		{"run a job", 2, 1, runJob},
		{"back up", 1, 1, backUp},
		{"restore", 1, 1, restore},
		{"force a recovery", 1, 3, forceRecovery},
		{"repair", 1, 1, func(w *world, _ *rand.Rand) { w.repair() }},
		{"settle", 1, 1, func(w *world, _ *rand.Rand) { w.settle(); w.startClients() }},
	}
}

func faultDuration(r *rand.Rand) time.Duration {
	return pick(r, between(r, 0, 2*time.Second), between(r, 2*time.Second, 15*time.Second), between(r, 15*time.Second, 50*time.Second))
}

// takeDown kills those of the nodes that run, and starts them again later.
func (w *world) takeDown(duration time.Duration, machines ...*machine) {
	for _, m := range machines {
		if m.node == nil {
			continue
		}
		w.describe("%s is down for %v", m.name, duration)
		w.inject(faulty, duration, func() { w.startNode(m) })
		w.killNode(m)
	}
}

func killOne(w *world, r *rand.Rand) { w.takeDown(faultDuration(r), pick(r, w.nodes...)) }

func killAll(w *world, r *rand.Rand) { w.takeDown(faultDuration(r), w.nodes...) }

// loseDisk replaces one node's disk. It first waits until the cluster can afford to lose one.
func loseDisk(w *world, r *rand.Rand) {
	w.endFaults()
	w.awaitReady(w.nodes...)
	m := pick(r, w.nodes...)
	defer w.begin(faulty)()
	w.describe("%s starts with an empty disk", m.name)
	w.killNode(m)
	w.replaceDisk(m)
	w.pass(faultDuration(r))
	w.startNode(m)
	w.awaitReady(w.nodes...)
}

func isolate(w *world, r *rand.Rand) {
	m, duration, direction := pick(r, w.nodes...), faultDuration(r), pick(r, "send or receive", "send", "receive")
	var links []link
	for _, other := range w.nodes {
		if other != m && direction != "receive" {
			links = append(links, link{m.name, other.name})
		}
		if other != m && direction != "send" {
			links = append(links, link{other.name, m.name})
		}
	}
	w.describe("%s cannot %s for %v", m.name, direction, duration)
	w.inject(faulty, duration, w.network.cut(links...))
}

func breakLink(w *world, r *rand.Rand) {
	order, duration := r.Perm(len(w.nodes)), between(r, 10*time.Second, 2*time.Minute)
	a, b := w.nodes[order[0]].name, w.nodes[order[1]].name
	w.describe("the link between %s and %s is broken for %v", a, b, duration)
	w.inject(faulty, duration, w.network.cut(link{a, b}, link{b, a}))
}

// clockStepHold is how long a node distrusts a clock that has jumped.
const clockStepHold = time.Minute

func stepClock(w *world, r *rand.Rand) {
	m, duration := pick(r, w.nodes...), faultDuration(r)
	step := pick(r, 3*time.Second, 10*time.Minute, 24*time.Hour, 365*24*time.Hour) * pick[time.Duration](r, 1, 1, -1)
	w.describe("the clock of %s is off by %v for %v", m.name, step, duration)
	overlaps := w.was(clockWrong|clockHeld, time.Now().Add(-clockStepHold), time.Now())
	m.clockError.Add(int64(step))
	if overlaps { // together, the steps can last long enough to be accepted
		w.noteWrongClocks()
	}
	began := time.Now()
	w.inject(faulty|clockWrong, duration, func() {
		m.clockError.Add(-int64(step))
		if w.was(clockBelieved|clockHeld, began, time.Now()) { // the correction then looks like a jump
			time.AfterFunc(clockStepHold, w.begin(faulty|clockHeld))
		}
	})
}

// noteWrongClocks records that the nodes may believe a wrong clock, unless most clocks are right.
func (w *world) noteWrongClocks() {
	right := slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return m.clockError.Load() != 0 })
	if 2*len(right) <= len(w.nodes) {
		w.begin(clockBelieved)()
	}
}

func deployChange(w *world, r *rand.Rand) {
	next := w.release()
	for range 1 + r.IntN(4) {
		s := pick(r, w.settings()...)
		next = next.with(s.name, (next[s.name]+1+r.IntN(len(s.values)-1))%len(s.values))
	}
	w.deploy(r, next)
}

func rollBack(w *world, r *rand.Rand) {
	deploys := w.deploysSince(w.start)
	if len(deploys) == 1 {
		deployChange(w, r)
		w.pass(faultDuration(r))
		deploys = w.deploysSince(w.start)
	}
	w.deploy(r, deploys[max(0, len(deploys)-2)].release)
}

// deploy checks a release and restarts one node after the other with it, as the manual describes.
func (w *world) deploy(r *rand.Rand, next release) {
	current := w.release()
	for _, s := range w.settings() {
		if s.stays && next[s.name] == 0 {
			next = next.with(s.name, current[s.name])
		}
	}
	w.describe("change %s", w.changes(current, next))
	w.awaitReady(w.nodes...)
	if out := w.writOf(next, []string{"check"}, w.connection()...); out.status != 0 {
		w.describe("the deploy is called off: %v", out)
		return
	}
	w.rollOut(r, next)
}

// rollOut restarts one node after the other with a release.
func (w *world) rollOut(r *rand.Rand, next release) {
	w.mu.Lock()
	previous := w.timeline.deploys[len(w.timeline.deploys)-1]
	w.timeline.deploys = append(w.timeline.deploys, &deploy{release: next, from: time.Now()})
	w.mu.Unlock()
	for _, i := range r.Perm(len(w.nodes)) {
		m, end := w.nodes[i], func() {}
		if len(w.nodes) == 1 {
			end = w.begin(faulty)
		}
		if len(w.nodes) > 1 {
			w.awaitSafeStop(m)
		}
		w.stopNode(m)
		w.pass(between(r, 0, 3*time.Second))
		m.release = next
		w.startNode(m)
		w.awaitReady(m)
		end()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	previous.to = time.Now()
}

// awaitSafeStop waits until the cluster says that it can do without a node.
func (w *world) awaitSafeStop(m *machine) {
	w.must(w.eventually(time.Second, func() error {
		if out := w.writ("cluster", "can-stop", m.name); out.status != 0 && out.status != statusUsage {
			return violated("a deploy can proceed", "%v", out)
		}
		return nil
	}))
}

// toggle runs a subcommand, and after a while the one that undoes it.
func (w *world) toggle(duration time.Duration, do, undo string) {
	w.describe("writ %s, for %v", do, duration)
	w.writ(strings.Fields(do)...) // the cluster may refuse it
	w.pass(duration)
	w.must(w.eventually(time.Second, func() error { return w.writ(strings.Fields(undo)...).err() }))
}

func drain(w *world, r *rand.Rand) {
	name := pick(r, w.nodes...).name
	w.toggle(faultDuration(r), "cluster drain --wait 0 "+name, "cluster drain --undo "+name)
}

// pauseCommands returns the subcommands that pause delivery, with %s in place of "pause" or "resume".
func pauseCommands() []string {
	return []string{"sinks %s " + sinkName, "sources %s " + sourceName, "lanes %s --destination account --yes"}
}

func pauseDelivery(w *world, r *rand.Rand) {
	defer w.begin(paused)()
	command := pick(r, pauseCommands()...)
	w.toggle(faultDuration(r), fmt.Sprintf(command, "pause"), fmt.Sprintf(command, "resume"))
}

// resumeDelivery ends the pauses that a restore may have brought back. They outlast "writ cluster resume".
func (w *world) resumeDelivery() {
	if !w.ever(paused) {
		return
	}
	for _, command := range pauseCommands() {
		w.must(w.eventually(time.Second, func() error { return w.writ(strings.Fields(fmt.Sprintf(command, "resume"))...).err() }))
	}
}

func changeContract(w *world, r *rand.Rand) {
	w.operate(append([]string{"contract", "set"}, strings.Fields(pick(r,
		"--window 2m", "--window 24h", "--kind account=10m", "--kind account=48h", "--kind account=0",
		"--kind session=10s", "--kind session=10m", "--kind session=0",
	))...)...)
}

func split(w *world, r *rand.Rand) {
	const maxShards = 8 // each shard costs CPU time for the rest of the run
	if shards := w.shards(); len(shards) > 0 && len(shards) < maxShards {
		w.operateAs(splitting, "cluster", "split", "--to", fmt.Sprint(len(shards)+1+r.IntN(2)), "--wait", "4m")
	}
}

// move moves a replica to a node that has none of that shard, or else the shard's leadership.
func move(w *world, r *rand.Rand) {
	shards := w.shards()
	if len(shards) == 0 {
		return
	}
	shard, to := pick(r, shards...), pick(r, w.nodes...).name
	args := []string{"cluster", "move", fmt.Sprint(shard.GetShard()), "--to", to, "--wait", "1m"}
	if !slices.ContainsFunc(shard.GetReplicas(), func(replica *nodev1.ReplicaPlacement) bool { return replica.GetNode() == to }) {
		args = append(args, "--from", pick(r, shard.GetReplicas()...).GetNode())
	}
	w.describe("writ %s", strings.Join(args, " "))
	w.operations.Go(func() { w.writ(args...) }) // the cluster may refuse it, for example during a split
}

func compact(w *world, r *rand.Rand) {
	if r.IntN(3) > 0 {
		w.operate("cluster", "compact")
		return
	}
	w.operateAs(logDiscarded, "cluster", "compact", "--purge-log")
}
