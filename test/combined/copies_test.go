package combined

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"writ/test/helpers/virtual"
)

// This file starts nodes from copies of their disks, as backup products and disaster drills do.

// stampsSpread is how long the nodes may take to learn each other's stamps.
const stampsSpread = 10 * time.Second

// revertDisk starts a node from an older copy of its disk. It must stop once it meets a witness, and then rejoin.
func revertDisk(w *world, r *rand.Rand) {
	m := w.spareNode(r)
	defer w.beginOn(faulty, m)()
	w.describe("the disk of %s is copied", m.name)
	w.killNode(m)
	older := w.copyDisk(m)
	w.startNode(m)
	w.runTogether(m)
	w.awaitSafeStop(m)
	w.killNode(m)
	m.dir, m.disk, m.diskSince, m.onCopy = older, disk{}, time.Now(), true
	before := w.quarantines(m)
	w.meet(r, m, m)
	m.onCopy = false
	w.startNode(m)
	w.awaitReady(w.nodes...)
	if slices.Equal(before, w.quarantines(m)) {
		w.report(violated("an older copy is quarantined", "%s has only %v", m.name, before))
	}
}

// drill runs copies of all disks as a cluster of their own, before the originals go on or beside them. Later, one of
// the copies starts in place of its original. It must exit, and cost no node its data.
func drill(w *world, r *rand.Rand) {
	original := w.spareNode(r)
	end := w.beginOn(faulty)
	var copies []*machine
	for _, m := range w.nodes {
		w.killNode(m)
	}
	for _, m := range w.nodes {
		copies = append(copies, w.cloneMachine(m, len(copies)))
	}
	beside := r.IntN(2) == 0
	w.describe("copies of all disks run apart; the originals run meanwhile: %t", beside)
	if beside {
		w.startInTurn(r, w.nodes...)
	}
	w.runApart(r, copies)
	if !beside {
		w.startInTurn(r, w.nodes...)
	}
	w.runTogether(original)
	end()

	defer w.beginOn(faulty, original)()
	w.awaitSafeStop(original)
	w.killNode(original)
	forgotten := copies[slices.Index(w.nodes, original)]
	forgotten.seeds = nil
	before := w.quarantines(append(copies, w.nodes...)...)
	w.meet(r, forgotten, original)
	w.startNode(original)
	w.awaitReady(w.nodes...)
	if after := w.quarantines(append(copies, w.nodes...)...); !slices.Equal(before, after) {
		w.report(violated("both sides of a fork keep their data", "the quarantines are %v, and were %v", after, before))
	}
}

func (w *world) copyDisk(m *machine) (dir string) {
	dir = w.path(w.newCause(m.name + "-copy"))
	w.must(os.CopyFS(dir, os.DirFS(m.dir)))
	return dir
}

// cloneMachine returns a machine with a copy of a stopped node's disk. It has one of the highest addresses.
func (w *world) cloneMachine(m *machine, number int) *machine {
	clone := &machine{name: "clone-of-" + m.name, original: m, onCopy: true, ip: firstAddress(), dir: w.copyDisk(m), initialNodes: m.initialNodes}
	for range maxMachines - 1 - number {
		clone.ip = clone.ip.Next()
	}
	return clone
}

// runApart runs clones for a while, without a route to anything else.
func (w *world) runApart(r *rand.Rand, clones []*machine) {
	var seeds []string
	for _, m := range clones {
		seeds = append(seeds, m.address(gossipPortNumber))
	}
	for _, m := range clones {
		m.seeds = seeds
		w.network.Cut(virtual.Link{From: m.name}, virtual.Link{To: m.name})
	}
	w.startInTurn(r, clones...)
	w.pass(stampsSpread + between(r, 5*time.Second, 10*time.Second))
	for _, m := range clones {
		w.killNode(m)
	}
}

// runTogether lets every node write to its log, and the others learn of that.
func (w *world) runTogether(m *machine) {
	w.awaitReady(w.nodes...)
	w.insist("cluster", "drain", "--wait", "0", m.name)
	w.insist("cluster", "drain", "--undo", m.name)
	w.pass(stampsSpread)
}

func (w *world) startInTurn(r *rand.Rand, machines ...*machine) {
	for _, i := range r.Perm(len(machines)) {
		w.startNode(machines[i])
		w.pass(pick(r, 0, between(r, 0, 3*time.Second)))
	}
}

// meet starts a machine with a copy in place of a stopped node, and waits until it exits. Half of the time, all other
// nodes restart with it.
func (w *world) meet(r *rand.Rand, copied, stopped *machine) {
	starting := []*machine{copied}
	if r.IntN(2) == 0 {
		defer w.beginOn(faulty)()
		for _, m := range w.running() {
			w.killNode(m)
			starting = append(starting, m)
		}
	}
	w.describe("a copy starts in place of %s; nodes that start: %d", stopped.name, len(starting))
	w.startInTurn(r, starting...)
	w.must(w.eventually(100*time.Millisecond, func() error {
		select {
		case <-copied.node.Failed(): //nolint:errcheck // any reason to exit will do
			return nil
		default:
			if copied.readiness().Ready {
				w.must(violated("a copy does not serve", "that of %s is ready", stopped.name))
			}
			return violated("a copy exits", "that of %s runs", stopped.name)
		}
	}))
	w.killNode(copied)
}

func (w *world) quarantines(machines ...*machine) (dirs []string) {
	for _, m := range machines {
		found, err := filepath.Glob(filepath.Join(m.dir, "quarantine", "*"))
		w.must(err)
		dirs = append(dirs, found...)
	}
	return dirs
}
