package combined

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"
)

// diskErrors says which operations on a machine's shard files fail.
type diskErrors struct {
	pattern string // of the files' names
	what    string // "reads", "writes" or "reads and writes"; syncs count as writes
	// spared is the number of operations that still succeed, so that the first error can strike any step of a commit.
	spared int
}

func drawDiskErrors(r *rand.Rand, pattern string) *diskErrors {
	return &diskErrors{pattern: pattern, what: pick(r, "reads", "writes", "reads and writes"), spared: r.IntN(20)}
}

func diskFails(fd int, writes bool) bool {
	p := currentProcess()
	if p == nil || p.machine.disk.errors == nil {
		return false
	}
	e := p.machine.disk.errors
	path, err := os.Readlink(pathOf(fd))
	panicOn(err)
	matches, _ := filepath.Match(e.pattern, filepath.Base(path)) // the pattern is valid
	if !matches || filepath.Base(filepath.Dir(path)) != "shards" || e.what == "reads" && writes || e.what == "writes" && !writes {
		return false
	}
	e.spared--
	return e.spared < 0
}

// failVolume is an outage of one node's volume, or of storage that all nodes share. They must return unaided.
func failVolume(w *world, r *rand.Rand) {
	one := []*machine{w.victim(r)}
	machines, duration := pick(r, one, one, w.nodes), faultDuration(r)+pick(r, 0, 0, time.Minute)
	defer w.beginOn(faulty, machines...)()
	for _, m := range machines {
		m.disk.errors = drawDiskErrors(r, "*")
		w.describe("the %s of the shard files of %s fail for %v", m.disk.errors.what, m.name, duration)
	}
	w.pass(duration)
	for _, m := range machines {
		if m.disk.errors.spared < 0 {
			w.count(replicaReturned)
		}
		m.disk.errors = nil
	}
	w.pass(time.Second)
	w.awaitReady(w.nodes...)
}

// failFile makes one shard file fail for as long as it exists. The cluster must replace its replica.
func failFile(w *world, r *rand.Rand) {
	m := w.spareNode(r)
	files, _ := filepath.Glob(filepath.Join(m.dir, "shards", "*.db")) // the pattern is valid
	if len(files) == 0 {
		return
	}
	path := pick(r, files...)
	defer w.beginOn(faulty, m)()
	e := drawDiskErrors(r, filepath.Base(path))
	m.disk.errors = e
	w.describe("the %s of %s on %s fail", e.what, e.pattern, m.name)
	w.pass(20 * time.Second)
	if e.spared < 0 { // an idle shard may not use its file
		w.must(w.eventually(time.Second, func() error {
			if _, err := os.Stat(path); err == nil {
				return violated("a replica that keeps failing is replaced", "%s is still there: %+v", e.pattern, m.readiness())
			}
			return nil
		}))
		w.count(replicaReplaced)
	}
	m.disk.errors = nil
	w.awaitReady(w.nodes...)
}
