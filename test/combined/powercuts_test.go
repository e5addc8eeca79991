package combined

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	_ "unsafe" // for go:linkname

	"writ/actors/client"
	"writ/actors/entity"
	points "writ/base/fault"
	"writ/base/testutil"
	"writ/persistence"
	"writ/persistence/persistencetest"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	operationVariable = "COMBINED_OPERATION" // set in the process that cuts the power during an operation
	omitVariable      = "COMBINED_OMIT"      // the call site of the syncs that have no effect

	// syncMark begins each line in which a child process names the call site of a sync.
	syncMark = "SYNC "

	// fileRewritten counts compactions.
	fileRewritten = "a shard file is rewritten"

	// keptEntries is the least number of entries that a trimmed Raft log can keep.
	keptEntries = 64
	// flushTime is the time within which a store flushes a change.
	flushTime = 6 * time.Second
	// trimTime is the time within which a node trims its logs.
	trimTime = 21 * time.Second
)

// firstFormat is the format of a new cluster, or 0 for the newest.
//
//go:linkname firstFormat
var firstFormat uint32

// operation is a change of a node's files that must survive a power cut at any step.
type operation struct {
	name  string
	nodes int
	// perform prepares the operation, and passes it to trial.watch.
	perform func(*trial)
	// resume starts the nodes after a power cut, and does what the manual says about an interrupted operation.
	resume func(*trial, *cut)
}

func allOperations() []operation {
	return []operation{
		{"snapshot", 3, (*trial).sendSnapshots, (*trial).restart},
		{"restore", 1, (*trial).restore, (*trial).resumeRestore},
		{"split", 1, (*trial).split, (*trial).resumeSplit},
		{"compaction", 1, (*trial).compact, (*trial).restart},
		{"merge", 1, (*trial).merge, (*trial).restart},
		{"migration", 1, (*trial).migrate, (*trial).restart},
	}
}

// TestPowerCuts performs each operation on real nodes, and records what a power cut would leave before and after
// each write, sync and rename. It then starts nodes on each of those disks. They must have every acknowledged command.
func TestPowerCuts(t *testing.T) {
	needOverlay(t)
	for _, op := range allOperations() {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			res := op.execute(t, os.Getenv(omitVariable))
			if t.Log(res.output); len(res.violations) > 0 {
				t.Fail()
			}
		})
	}
}

// redundantSyncs names the calls whose syncs the operations can do without, and the reasons.
var redundantSyncs = map[string]string{
	"raftlog.prefillFile.fill>SyncData":            "it writes only zeros, to make later syncs faster",
	"raftlog.prefillFile.Close>SyncData":           "it only reports a failed write of those zeros",
	"raftlog.distrustCache>DistrustCache":          "it only lets the kernel drop the cached pages",
	"replica.Replica.openStore>DistrustCache":      "it only lets the kernel drop the cached pages",
	"raftlog.distrustCache>HasUnreadableBlocks":    "it only collects the errors of earlier writes",
	"crashloop.Open>SyncAndEvict":                  "it only lets the kernel drop the cached pages",
	"persistence.contents.copyFile>SyncAndEvict":   "the sender's copy is deleted at the next start",
	"persistence.contents.copyFile.func1>CopyFile": "it also writes the sender's copy",
	"lsm.copier.commit>1":                          "it also writes the sender's copy",
	"replica.group.receive>Sync":                   "installing the snapshot syncs it again",
	"backup.rebuild.download.func2>Sync":           "writing the new cluster's header syncs the file again",
	"filecopy.Copy.Create>CreateTarget":            "the first write syncs the file again",
	"shardfile.migration.rewrite>createEmpty":      "the first write syncs the file again",
	"replica.Host.prepareDir>MkdirAll":             "writing the node's identity syncs the data directory again",
}

// TestMissingSyncsAreNoticed disables one sync of the product at a time, and requires that TestPowerCuts then
// names a violation.
func TestMissingSyncsAreNoticed(t *testing.T) {
	if needOverlay(t); os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: runs with WRIT_LONG=1 only")
	}
	users := map[string][]operation{}
	for _, op := range slices.Backward(allOperations()) { // the quickest first
		res := op.execute(t, "")
		if len(res.violations) > 0 {
			t.Fatalf("the %s must pass with all its syncs:\n%s", op.name, res.output)
		}
		for _, site := range linesWith(syncMark, res.output) {
			users[site] = append(users[site], op)
		}
	}
	for _, site := range testutil.InTurn(t, slices.Sorted(maps.Keys(users))) {
		t.Run(site, func(t *testing.T) {
			t.Parallel()
			call, _, _ := strings.Cut(site, ":")
			if reason := redundantSyncs[call]; reason != "" {
				t.Log("redundant:", reason)
				return
			}
			for _, op := range users[site] {
				res := op.execute(t, site)
				if res.named > 0 {
					t.Logf("the %s needs it: %.300s", op.name, res.violations[0])
					return
				}
				if len(res.violations) > 0 {
					t.Logf("the %s has ended without naming a violation, which proves nothing: %s", op.name, res.violations[0])
				}
			}
			t.Error("no power cut fails without this sync: strengthen the checks, or add it to redundantSyncs")
		})
	}
}

func (op operation) execute(t *testing.T, omitted string) result {
	t.Helper()
	return execute(t, plan{}, operationVariable+"="+op.name, omitVariable+"="+omitted)
}

// runPowerCuts enumerates the power cuts of an operation, and prints the first violation.
//
// A node that starts sees the renames of its killed predecessor, even those that are not synced. So the operation
// is repeated with a kill between each rename and its sync, and the power fails after the node has run again.
func runPowerCuts(ctx context.Context, name, dir string) {
	op := allOperations()[slices.IndexFunc(allOperations(), func(op operation) bool { return op.name == name })]
	w := newWorld(ctx, 0, dir)
	w.features, w.tree = []feature{counters{}}, 1
	atPoint = func(points.Name) error { return nil }
	setLimits(map[string]int{"replica.trailingLogs": keptEntries, "replica.snapshotThreshold": 1, "persistence.defaultExtentBytes": 2048})
	var last *cut
	w.drive(func() {
		w.writeCredentials()
		for killAt, renames := 0, 0; killAt <= renames && len(w.reported) == 0; killAt++ {
			t := &trial{world: w, killAt: killAt, interrupt: func() {}, disks: w.newCause("disks"), seen: map[uint64]*cut{}}
			t.record(op)
			for _, c := range slices.Backward(t.cuts) { // most missing syncs show in the last one
				if len(w.reported) > 0 {
					return
				}
				last = c
				t.reopen(op, c)
			}
			renames = t.renames
		}
	})
	if len(w.reported) > 0 && last != nil {
		w.describe("the last power cut struck %v; of what was not synced, it kept %s", last.step, last.kept)
	}
}

// trial is one recorded run of an operation.
type trial struct {
	*world
	recorder *recorder
	disks    string   // the directory that holds all disks, relative to that of the run
	victim   *machine // the machine whose steps are enumerated
	watching bool
	lastStep diskStep
	progress

	// killAt is the number of the rename after which the victim is killed and restarted, or 0.
	killAt, renames int
	// interrupt ends the subcommand, which would otherwise repeat the operation after the kill.
	interrupt func()

	cuts  []*cut
	seen  map[uint64]*cut // by fingerprint
	sites []string
}

// progress is what clients and the operator have been told.
type progress struct {
	acknowledged int  // the number of commands
	finished     bool // the operation has succeeded
}

// cut is what a power cut has left.
type cut struct {
	remains
	progress
	step diskStep
}

// record runs the operation on a new cluster, and collects its cuts.
func (t *trial) record(op operation) {
	t.must(os.Mkdir(t.path(t.disks), 0o700))
	t.recorder, t.nodes = newRecorder(t.path(t.disks), os.Getenv(omitVariable), t.atStep), nil
	for i := range op.nodes {
		t.victim = t.addMachine(fmt.Sprint("n", i+1), release{})
		t.victim.dir = t.path(t.disks, t.victim.name)
	}
	t.startAll()
	t.send(numberOfCounters)
	t.pass(flushTime) // the shard file has these commands, and only the log has the next ones
	t.send(2)
	op.perform(t)
	// The loss of a file can go unnoticed while the log has the same commands.
	t.send(keptEntries + 2)
	t.pass(trimTime)
	t.send(1)
	t.cutPower(diskStep{what: "after the logs have been trimmed"})
	t.recorder.stop()
	t.stopAll()
}

// watch cuts the power at each step that the victim takes during an operation.
func (t *trial) watch(operate func() error) {
	t.watching = true
	err := operate()
	if t.killAt == 0 {
		t.must(err)
	}
	t.operations.Wait()
	t.watching, t.finished = false, err == nil
	t.cutPower(diskStep{what: "after the operation"})
}

func (t *trial) atStep(m *machine, s diskStep) {
	if !t.watching {
		return
	}
	for _, site := range s.sites {
		if t.killAt == 0 && !slices.Contains(t.sites, site) {
			t.sites = append(t.sites, site)
			_, _ = fmt.Fprintln(os.Stdout, syncMark+site)
		}
	}
	if m != t.victim {
		return
	}
	if t.killAt == 0 {
		t.cutPower(s)
	}
	renamed := t.lastStep.what == beforeUnlink
	t.lastStep = s
	if !renamed || s.what != beforeDirectorySync || s.sites == nil || m.node == nil {
		return
	}
	if t.renames++; t.renames == t.killAt {
		t.describe("%s is killed %v", m.name, s)
		t.count("kills")
		m.process.frozen = true
		t.interrupt()
		t.operations.Go(func() { t.killNode(m); t.startNode(m); t.awaitReady(m) })
	}
}

// cutPower records the results of a power cut. Of those with equal files it keeps the latest, which has most to prove.
func (t *trial) cutPower(s diskStep) {
	t.count("power cuts")
	for _, left := range t.recorder.cutPower(t.victim) {
		key := t.recorder.fingerprint(left.image)
		if t.seen[key] == nil {
			t.seen[key] = &cut{}
			t.cuts = append(t.cuts, t.seen[key])
		}
		if *t.seen[key] = (cut{left, t.progress, s}); t.killAt > 0 {
			return // the first trial has tried the other results
		}
	}
}

// reopen runs the cluster on what a power cut has left.
func (t *trial) reopen(op operation, c *cut) {
	t.count("different disks")
	t.must(os.RemoveAll(t.path(t.disks)))
	t.recorder.write(c.image, t.path(t.disks))
	op.resume(t, c)
	t.checkCommands(c.acknowledged)
	t.stopAll()
}

func (t *trial) restart(*cut) {
	for _, m := range t.nodes {
		t.startNode(m)
	}
	t.awaitReady(t.nodes...)
}

func (t *trial) stopAll() {
	for _, m := range t.running() {
		t.stopNode(m)
	}
}

// amidCommands runs a subcommand while a client sends commands.
func (t *trial) amidCommands(args ...string) error {
	t.operations.Go(func() { t.send(3) })
	var ctx context.Context
	ctx, t.interrupt = context.WithCancel(t.ctx)
	var text strings.Builder
	status := t.execute(ctx, nil, append(args, t.connection()...), &text, &text)
	return output{args: args, status: status, stdout: text.String()}.err()
}

func (t *trial) compact() { t.watch(func() error { return t.amidCommands("cluster", "compact") }) }

// merge adds runs until a merge of several steps has passed. It cuts the power from the first step of each merge on.
func (t *trial) merge() {
	steps := 0
	before := atPoint
	defer func() { atPoint = before }()
	atPoint = func(name points.Name) error {
		if name == points.MergeRuns {
			steps++
			t.watching = true
		}
		return nil
	}
	for range 20 {
		steps = 0
		t.send(40)
		t.pass(flushTime)
		t.watching = false
		if steps >= 3 {
			return
		}
	}
	t.must(violated("runs are merged", "no merge has taken several steps"))
}

// migrate gives the node's file an old layout, and starts the node on it. The log still has the last commands.
func (t *trial) migrate() {
	t.killNode(t.victim)
	files, err := filepath.Glob(filepath.Join(t.victim.dir, "shards", "*.db"))
	t.must(err)
	(&process{machine: t.victim}).run(func() { t.must(persistencetest.Downgrade(files[0])) })
	t.watch(func() error {
		t.startNode(t.victim)
		t.awaitReady(t.victim)
		if persistence.NeedsMigration(files[0]) {
			return violated("a node migrates its files", "%s is still old", files[0])
		}
		return nil
	})
}

func splitCommand() []string { return []string{"cluster", "split", "--to", "2", "--wait", "1m"} }

func (t *trial) split() {
	t.watch(func() error {
		defer t.pass(3 * time.Second) // the parent is deleted
		return t.amidCommands(splitCommand()...)
	})
}

func (t *trial) resumeSplit(c *cut) {
	if t.restart(c); !c.finished {
		t.must(t.writ(splitCommand()...).err())
	}
	if shards := t.shards(); len(shards) != 2 {
		t.must(violated("a split ends with two shards", "%v", shards))
	}
}

// sendSnapshots lets the victim miss more entries of the shard and of the meta group than their logs keep. Another node
// then stays down, so that nothing is committed without the victim.
func (t *trial) sendSnapshots() {
	t.stopNode(t.victim)
	all := t.nodes
	t.nodes = all[:2]
	t.send(2 * keptEntries)
	for i := range keptEntries + 2 {
		t.insist("contract", "set", "--window", fmt.Sprint(i+2, "m"))
	}
	t.pass(2 * trimTime)
	t.killNode(all[0])
	t.nodes = all[1:]
	heal := t.network.Cut(t.linksOf(t.victim, "send or receive")...)
	t.startNode(t.victim)
	t.pass(time.Second)
	before := t.counts[snapshotInstalled]
	t.watch(func() error {
		heal()
		t.awaitReady(t.nodes...)
		if t.send(1); t.counts[snapshotInstalled] < before+2 {
			return violated("a node that has missed much gets snapshots", "it has got %d", t.counts[snapshotInstalled]-before)
		}
		return nil
	})
}

// restore also loses what the backup has not synced.
func (t *trial) restore() {
	t.insist("backup", "create", "--unencrypted", "--to", t.path(t.disks, "backups"))
	t.stopAll()
	t.victim.dir = t.path(t.disks, "restored")
	t.watch(func() (err error) {
		(&process{machine: t.victim}).run(func() { err = t.runRestore().err() })
		return err
	})
	t.restart(nil)
	t.insist("cluster", "resume")
}

func (t *trial) runRestore() output {
	return t.writOf(nil, []string{"backup", "restore", "--from", t.path(t.disks, "backups"), "--id", t.victim.name, "--dir", t.victim.dir})
}

// resumeRestore requires that a directory is empty, is refused as unfinished, or holds the whole restored node.
func (t *trial) resumeRestore(c *cut) {
	entries, _ := os.ReadDir(t.victim.dir) // it may not exist
	empty := !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lock" })
	var err error
	if !empty {
		err = t.tryStart(t.victim)
	}
	switch {
	case !empty && err == nil:
		t.awaitReady(t.victim)
	case !c.finished && (empty || strings.Contains(err.Error(), "run the restore again")):
		t.must(t.runRestore().err())
		t.restart(c)
	default:
		t.must(violated("a restored node starts", "its directory has %v: %v", entries, err))
	}
	if report, err := os.ReadFile(filepath.Join(t.victim.dir, "RESTORE.json")); !json.Valid(report) {
		t.must(violated("a restored node has its report", "%q: %v", report, err))
	}
	t.insist("cluster", "resume")
}

const (
	counterKind      = "counter"
	numberOfCounters = 6
)

// counters is a kind that counts its commands, and does nothing by itself.
type counters struct{ defaults }

func (counters) kinds(release) []entity.Definer {
	k := entity.NewKind[*v1.Record](counterKind, entity.Window(24*time.Hour))
	entity.Handle(k, func(_ *entity.Context, state *v1.Record, _ *v1.Do) (*v1.Mark, error) {
		state.Balance++
		return &v1.Mark{Value: state.GetBalance()}, nil
	})
	return []entity.Definer{k}
}

// increment sends the command with a number. Its reply must show that the earlier ones have each had one effect.
func (t *trial) increment(c *client.Client, number int) (replayed bool) {
	out, err := c.Submit(t.ctx, counterKind, idOf(number%numberOfCounters), fmt.Sprint(number), &v1.Do{}, client.SubmitOptions{})
	t.must(err)
	if reply, _ := out.Reply.(*v1.Mark); reply.GetValue() != int64(number/numberOfCounters+1) {
		t.must(violated("each command takes effect once", "command %d has the reply {%v}", number, reply))
	}
	return out.Replayed
}

// send sends new commands, one after the other.
func (t *trial) send(commands int) {
	c := t.newClient(0, t.addresses(grpcPort)...)
	defer func() { t.report(c.Close()) }()
	for range commands {
		t.increment(c, t.acknowledged)
		t.acknowledged++
	}
}

// checkCommands retries the latest command of each counter, and sends it another one.
func (t *trial) checkCommands(acknowledged int) {
	c := t.newClient(0, t.addresses(grpcPort)...)
	defer func() { t.report(c.Close()) }()
	var all sync.WaitGroup
	for i := range numberOfCounters {
		all.Go(func() {
			if number := acknowledged + i - numberOfCounters; !t.increment(c, number) {
				t.must(violated("an executed command is not lost", "command %d was executed again", number))
			}
			t.increment(c, acknowledged+i)
		})
	}
	all.Wait()
	// The audit is incomplete if a node has stayed down.
	if out := t.writ("audit", "--deep", "--wait", "0s"); len(t.nodes) == 1 || !strings.HasPrefix(out.stdout, "INCOMPLETE") {
		t.report(out.err())
	}
	t.checkNodesRun()
}
