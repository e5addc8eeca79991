package combined

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	nodev1 "writ/proto/writ/node/v1"
)

const archiveInterval = 10 * time.Second

// archive is a process that runs "writ backup run" for one generation of the cluster.
type archive struct {
	stop  func()
	began time.Time // before the generation's first backup

	mu      sync.Mutex
	remarks []string
}

// Write collects the process's standard error.
func (a *archive) Write(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.remarks = append(a.remarks, strings.TrimSpace(string(p)))
	return len(p), nil
}

// gapShard returns the shard that the latest report of a gap names.
func (a *archive) gapShard() (shard string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, found := range regexp.MustCompile(`has entry \d+ of shard (\d+)`).FindAllStringSubmatch(strings.Join(a.remarks, "\n"), -1) {
		shard = found[1]
	}
	return shard
}

func (a *archive) lastRemarks() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.remarks[max(0, len(a.remarks)-3):])
}

// backups is the location of the current cluster's manual backups, or of its archived log.
func (w *world) backups(name string) string { return w.path(fmt.Sprint(name, "-", w.generation)) }

// startArchive makes a manual backup and starts to archive the log. The schedule has no second
// backup within a run, so any further backup is one that closes a gap.
func (w *world) startArchive() {
	began := time.Now()
	w.insist("backup", "create", "--unencrypted", "--to", w.backups("manual"))
	ctx, cancel := context.WithCancel(w.ctx)
	a, first := &archive{began: began}, make(chan struct{})
	var running sync.WaitGroup
	reader, writer := io.Pipe()
	args := append([]string{"backup", "run", "--unencrypted", "--to", w.backups("log"), "--log-every", archiveInterval.String(), "--json"}, w.connection()...)
	running.Go(func() {
		status := w.execute(ctx, nil, args, writer, a)
		if ctx.Err() == nil {
			w.report(violated("a final error is never given for a passing condition", "writ backup run has exited with %d: %q", status, a.lastRemarks()))
		}
		_ = writer.Close() // closing a pipe does not fail
	})
	running.Go(func() {
		backups := json.NewDecoder(reader)
		_ = backups.Decode(new(json.RawMessage)) // an exit is reported above
		close(first)
		for last := time.Now(); backups.Decode(new(json.RawMessage)) == nil; last = time.Now() {
			w.count("gaps")
			since := later(last.Add(-time.Minute), time.Now().Add(-3*time.Minute))
			if !w.was(logDiscarded, since, time.Now()) && !w.replacedAll(a.gapShard(), since) {
				w.report(violated("the archived log has no gap while a replica has the entries", "%q", a.lastRemarks()))
			}
		}
	})
	<-first
	a.stop = func() { cancel(); running.Wait() }
	w.archive = a
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func backUp(w *world, _ *rand.Rand) {
	w.operate("backup", "create", "--unencrypted", "--to", w.backups("manual"))
}

// checkBackups restores each backup of the present cluster, and the end of its archived log. A restore audits
// every shard, and compares the two ends of every lane. It returns the latest cut of each location.
func (w *world) checkBackups() (latest map[string]time.Time) {
	latest = map[string]time.Time{}
	sources := [][]string{{"--from", w.backups("log")}}
	for _, place := range []string{w.backups("manual"), w.backups("log")} {
		out := w.writOf(nil, []string{"backup", "list", "--json", "--from", place})
		w.must(out.err())
		var list struct{ Backups []struct{ ID string } }
		w.must(json.Unmarshal([]byte(out.stdout), &list))
		for _, backup := range list.Backups {
			sources = append(sources, []string{"--from", place, "--backup", backup.ID})
		}
	}
	for _, source := range sources {
		dir := w.path(w.newCause("restored"))
		out := w.writOf(nil, append([]string{"backup", "restore", "--json", "--id", "n1", "--dir", dir}, source...))
		var report restoreReport
		if out.status != 0 || json.Unmarshal([]byte(out.stdout), &report) != nil || len(report.Damage) > 0 {
			w.report(violated("every backup can be restored", "%v", out))
		}
		w.count("restored backups")
		w.must(os.RemoveAll(dir))
		latest[source[1]] = later(latest[source[1]], w.intactUntil(report.Cut))
	}
	return latest
}

// intactUntil returns the true time before which a backup with a cut has everything.
func (w *world) intactUntil(cut time.Time) time.Time {
	if w.was(clockBelieved|clockHeld, w.archive.began, time.Now()) { // the cut may be given by a wrong clock
		return w.archive.began
	}
	return cut
}

// restoreReport is the part of RESTORE.json that the checks need.
type restoreReport struct {
	Cut    time.Time
	Shards []struct{ Shard uint32 }
	Damage []string
	Lanes  []reportedLane
	// PossiblyApplied holds the lanes that stay parked until an operator has checked their destinations.
	PossiblyApplied      []lane                    `json:"possibly_applied"`
	LanesMayBeIncomplete bool                      `json:"lanes_may_be_incomplete"`
	ReadModels           []struct{ Tenant string } `json:"read_models"`

	at      time.Time            // when the report was made
	backups map[string]time.Time // by location: the latest cut that was available then
}

// reportedLane is a lane whose ends a forced recovery has taken from different moments.
type reportedLane struct {
	lane
	MissingAt string `json:"missing_at"`
}

// anyRecovery reports whether the report of a restore or a recovery so far has a property.
func (w *world) anyRecovery(has func(*restoreReport) bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.timeline.recoveries, has)
}

// parkedByRecovery reports whether a forced recovery has parked a lane, and named it in its report.
func (w *world) parkedByRecovery(l *nodev1.LaneInfo) bool {
	return strings.HasPrefix(l.GetLane().GetReason(), "POSSIBLY_APPLIED") &&
		w.anyRecovery(func(r *restoreReport) bool { return slices.Contains(r.PossiblyApplied, laneOf(l)) })
}

func (w *world) sagas() *sagas {
	return w.features[slices.IndexFunc(w.features, func(f feature) bool { _, ok := f.(*sagas); return ok })].(*sagas)
}

// restore replaces the cluster by one from a backup or from the archived log.
func restore(w *world, r *rand.Rand) {
	s := w.sagas()
	from := pick(r, "manual", "log", "log")
	if r.IntN(2) == 0 {
		from = "manual"
		s.backUpOpenTrees(r)
	}
	args := []string{"backup", "restore", "--from", w.backups(from)}
	w.replaceCluster(w.nodes[0], args, rolledBack, func() {}, func(report *restoreReport, _ uint32) time.Time { return w.intactUntil(report.Cut) })
	s.repair(w, nil) // release the held sagas now, so that they meet the later faults
}

// forceRecovery replaces the cluster by one from a single node's directory and a backup. Each shard must have
// what the backup has, and what the node's replica has got, if it has one.
func forceRecovery(w *world, r *rand.Rand) {
	survivor, place := pick(r, w.nodes...), w.backups(pick(r, "manual", "log"))
	damage := func() {}
	losesShards := r.IntN(3) > 0
	if losesShards {
		place = w.backups("manual")
		w.sagas().backUpTreesThatEnd(r)
		dir := survivor.dir
		damage = func() { w.loseShardFiles(dir, r) }
	}
	diskSince, replicated := survivor.diskSince, w.lastReplicated()
	args := []string{"cluster", "recover", survivor.dir, "--yes", "--fill-from", place}
	w.replaceCluster(survivor, args, rolledBack|unrelatedCuts, damage, func(report *restoreReport, shard uint32) time.Time {
		if !losesShards && w.keptReplica(survivor.name, shard, diskSince, replicated) {
			return later(report.backups[place], replicated)
		}
		return report.backups[place]
	})
	w.recovery = w.timeline.recoveries[len(w.timeline.recoveries)-1]
	w.settle()
	w.startClients()
}

// replaceCluster follows the manual's procedure for a restore. args is the subcommand that writes the
// first node's directory. A shard of its result may lack only what was confirmed after intactUntil. damage runs
// when all nodes are dead.
func (w *world) replaceCluster(first *machine, args []string, kind periodKind, damage func(), intactUntil func(*restoreReport, uint32) time.Time) {
	defer w.begin(faulty | logDiscarded)()
	w.endFaults()
	w.archive.stop()
	var formerDirs []string
	killedAt := time.Now()
	for _, m := range w.nodes {
		w.killNode(m)
		formerDirs = append(formerDirs, m.dir)
		w.replaceDisk(m)
	}
	w.stopClients()
	w.operations.Wait()
	damage()
	backups := w.checkBackups()
	w.describe("writ %s", strings.ReplaceAll(strings.Join(args, " "), w.dir+"/", ""))
	out := w.writOf(nil, args, "--id", first.name, "--dir", first.dir, "--json")
	report := &restoreReport{at: time.Now(), backups: backups}
	if out.status != 0 || json.Unmarshal([]byte(out.stdout), report) != nil {
		w.must(violated("a cluster can be restored", "%v", out))
	}
	var losses []*period
	for _, s := range report.Shards {
		loss := &period{kind: kind, from: intactUntil(report, s.Shard), hashes: w.tree.Range(s.Shard)}
		w.describe("shard %d may lack the last %v", s.Shard, killedAt.Sub(loss.from).Round(time.Millisecond))
		losses = append(losses, loss)
	}
	defer w.record(losses...)()
	w.mu.Lock()
	w.timeline.recoveries = append(w.timeline.recoveries, report)
	clear(w.timeline.leaders)
	w.mu.Unlock()
	for _, dir := range formerDirs {
		w.must(os.RemoveAll(dir))
	}
	w.generation++
	w.startAll()
	w.application.followRestore(losses)
	w.must(w.eventually(time.Second, func() error {
		out := w.writ("cluster", "resume", "--json")
		var resumed nodev1.ResumeResponse
		if protojson.Unmarshal([]byte(out.stdout), &resumed) != nil || resumed.GetTimersHeld() {
			return violated("a restored cluster resumes", "%v; %v", out, w.writ("lanes", "list"))
		}
		return nil
	}))
	w.resumeDelivery()
	w.settledAt = time.Now()
	w.startArchive()
	w.pass(time.Second) // new requests must be issued after the fence time
	w.startClients()
}
