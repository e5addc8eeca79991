package combined

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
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
	return slices.Concat(faultActions(), []action{
		{"deploy", 5, 1, deployChange},
		{"roll back", 1, 1, rollBack},
		{"deploy a breaking change", 1, 1, deployBreaking},
		{"repair an entity", 1, 1, repairEntity},
		{"send a burst", 3, 1, burst},
		{"go quiet", 2, 1, goQuiet},
		{"stop the processor", 1, 1, stopProcessor},
		{"deploy an app", 3, 1, deployApp},
		{"kill the workers", 1, 1, killWorkers},
		{"change the contract", 1, 1, changeContract},
		{"split a shard", 2, 1, split},
		{"move a shard", 1, 3, move},
		{"compact", 1, 1, compact},
		{"drain a node", 1, 3, drain},
		{"hand over long calls", 2, 1, handOverCalls},
		{"move the ledger of late calls", 2, 3, moveLedger},
		{"hang functions", 1, 1, hangFunctions},
		{"pause delivery", 2, 1, pauseDelivery},
		{"run a job", 3, 1, runJob},
		{"back up", 1, 1, backUp},
		{"restore", 1, 1, restore},
		{"force a recovery", 2, 3, forceRecovery},
		{"repair", 1, 1, func(w *world, _ *rand.Rand) { _, _ = w.repair() }},
		{"settle", 1, 1, func(w *world, _ *rand.Rand) { w.settle(); w.startClients() }},
	})
}

// goQuiet stops the clients for a while, so that no command wakes a shard that has overlooked a timer or an event.
func goQuiet(w *world, r *rand.Rand) {
	stopped := make(chan struct{})
	go func() { w.stopClients(); close(stopped) }() // their calls may wait for the end of a fault
	w.pass(between(r, 30*time.Second, 90*time.Second))
	<-stopped
	w.startClients()
}

func deployChange(w *world, r *rand.Rand) {
	next := w.release()
	for range 1 + r.IntN(4) {
		s := pick(r, w.settingsOf(false)...)
		next = next.with(s.name, (next[s.name]+1+r.IntN(len(s.values)-1))%len(s.values))
	}
	w.deploy(r, next)
}

func rollBack(w *world, r *rand.Rand) {
	for _, d := range slices.Backward(w.deploysSince(w.start)) {
		if previous := d.release.withAppOf(w, w.release()); w.changes(w.release(), previous) != "" {
			w.deploy(r, previous.with(draftState, w.release()[draftState]))
			return
		}
	}
	deployChange(w, r)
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
	began := time.Now()
	out := w.writOf(next, []string{"check"}, w.connection()...)
	if out.status != 0 && !onlyShortensLifetimes(out) { // no other option breaks anything
		w.expect(out, began)
		w.describe("the deploy is called off: %v", out)
		return
	}
	for _, k := range w.application.all {
		shorter := func(o option[time.Duration]) bool {
			return o.of(next) > 0 && (o.of(next) < o.of(current) || o.of(current) == 0)
		}
		overridden := k == w.application.all[0] && w.was(kindWindowChanged, w.start, time.Now())
		if (shorter(k.window) && !overridden || shorter(k.expireIdle) || shorter(k.retainFor)) && !strings.Contains(out.stdout, k.name) {
			w.report(violated("check warns of a shorter lifetime", "%v", out))
		}
	}
	w.rollOut(r, next)
}

// onlyShortensLifetimes reports whether a check has failed only because of shorter windows, expiries or retentions. The
// operator has chosen those, and so deploys them all the same.
func onlyShortensLifetimes(out output) bool {
	breaks := regexp.MustCompile(`(?m)^BREAKS .*`).FindAllString(out.stdout+out.stderr, -1)
	lifetime := regexp.MustCompile(`window shrinks|ExpireIdle changes|Retain(For|Last) of journal`)
	return len(breaks) > 0 && !slices.ContainsFunc(breaks, func(line string) bool { return !lifetime.MatchString(line) })
}

// rollOut restarts one node after the other with a release.
func (w *world) rollOut(r *rand.Rand, next release) {
	defer w.beginDeploy(next)(true)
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
}

// awaitSafeStop waits until the cluster says that it can do without a node.
func (w *world) awaitSafeStop(m *machine) {
	w.must(w.eventually(time.Second, func() error {
		if out := w.writ("cluster", "can-stop", m.name); out.status != 0 {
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
	w.insist(strings.Fields(undo)...)
}

func drain(w *world, r *rand.Rand) {
	name := pick(r, w.nodes...).name
	w.toggle(faultDuration(r), "cluster drain --wait 0 "+name, "cluster drain --undo "+name)
}

// pauseCommands returns the subcommands that pause delivery, with %s in place of "pause" or "resume".
func (w *world) pauseCommands() []string {
	commands := []string{"sinks %s " + sinkName, "lanes %s --destination k0 --yes", "lanes %s --kind k1 --yes", "lanes %s --all --yes"}
	if w.application.all[0].webhooks {
		commands = append(commands, "sources %s "+sourceName)
	}
	return commands
}

func pauseDelivery(w *world, r *rand.Rand) {
	defer w.begin(paused)()
	command := pick(r, w.pauseCommands()...)
	w.toggle(between(r, time.Second, time.Minute), fmt.Sprintf(command, "pause"), fmt.Sprintf(command, "resume"))
}

// pauseAmidSlowCommits pauses each lane while the leaders' own work waits in the same queues. A lane stays paused
// until it is resumed, however idle it is.
func pauseAmidSlowCommits(w *world, r *rand.Rand) {
	defer w.begin(paused)()
	const duration = 25 * time.Second
	delayCommits(w, r, duration)
	var changed []*nodev1.LaneInfo
	var operators sync.WaitGroup
	for _, ref := range w.application.refs {
		if ref.ID == idOf(0) {
			operators.Go(func() {
				lanes, _ := list[nodev1.LaneInfo](w, "lanes", "pause", "--tenant", ref.Tenant, "--kind", ref.Kind, "--yes") // some may be gone
				changed = append(changed, lanes...)
			})
		}
	}
	w.pass(duration)
	operators.Wait()
	still, err := list[nodev1.LaneInfo](w, "lanes", "resume", "--all", "--dry-run")
	for _, l := range changed {
		if err == nil && l.GetLane().GetStatus() == recordv1.Lane_PAUSED && !slices.ContainsFunc(still, func(s *nodev1.LaneInfo) bool { return laneOf(s) == laneOf(l) }) {
			w.report(violated("a lane stays paused", "%v is not among the %d paused lanes", l, len(still)))
		}
	}
	w.insist("lanes", "resume", "--all", "--yes")
}

// resumeDelivery ends the pauses that a restore may have brought back. They outlast "writ cluster resume".
func (w *world) resumeDelivery() {
	if !w.was(paused, w.archive.began, time.Now()) {
		return
	}
	for _, command := range w.pauseCommands() {
		w.insist(strings.Fields(fmt.Sprintf(command, "resume"))...)
	}
}

func changeContract(w *world, r *rand.Rand) {
	if r.IntN(2) == 0 {
		w.setWindow(clusterWindowChanged, pick(r, 2*time.Minute, 24*time.Hour), "--window=")
	} else {
		w.setWindow(kindWindowChanged, pick(r, 2*time.Hour, 48*time.Hour, 0), "--kind=k0=")
	}
}

// setWindow changes a window of the contract. A fault or a restore can undo a later change, so the timeline
// records that the window may apply for the rest of the run.
func (w *world) setWindow(kind periodKind, window time.Duration, flag string) {
	w.record(&period{kind: kind, from: time.Now(), window: window})
	w.operate("contract", "set", flag+window.String())
}

func split(w *world, r *rand.Rand) {
	const maxShards = 8 // each shard costs CPU time for the rest of the run
	if shards := w.shards(); len(shards) > 0 && len(shards) < maxShards {
		to := len(shards) + 1 + r.IntN(2)
		if w.was(splitting, time.Now(), time.Now()) { // fewer shards than an earlier order leads to would be refused
			to = len(shards) + 2
		}
		w.operateAs(splitting, "cluster", "split", "--to", fmt.Sprint(to), "--wait", "4m")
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
	if !hasReplicaOn(shard, to) {
		args = append(args, "--from", pick(r, shard.GetReplicas()...).GetNode())
	}
	w.describe("writ %s", strings.Join(args, " "))
	w.operations.Go(func() { w.writ(args...) }) // the cluster may refuse it, for example during a split
}

func hasReplicaOn(shard *nodev1.ShardPlacement, node string) bool {
	return slices.ContainsFunc(shard.GetReplicas(), func(replica *nodev1.ReplicaPlacement) bool { return replica.GetNode() == node })
}

func compact(w *world, r *rand.Rand) {
	if r.IntN(3) > 0 {
		w.operate("cluster", "compact")
		return
	}
	w.operateAs(logDiscarded, "cluster", "compact", "--purge-log")
}
