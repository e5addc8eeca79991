package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// cutsOfOneCluster bounds the history that each restored cluster is asked for.
const cutsOfOneCluster = 10

// Cuts of a cluster under load and faults, with a sink, are each restored into another cluster.
// CHAOS_CUTS sets their number.
func TestProcessRestoreRandomCuts(t *testing.T) {
	beside(t)
	cuts, first := pick(2, 100), seed(t)
	if text := os.Getenv("CHAOS_CUTS"); text != "" {
		var err error
		cuts, err = strconv.Atoi(text)
		must(t, err)
	}
	someAtOnce(t, (cuts+cutsOfOneCluster-1)/cutsOfOneCluster, 2, func(t *testing.T, round int) {
		t.Helper()
		from := round * cutsOfOneCluster
		o := cutUnderFaults(t, first+uint64(from), min(cutsOfOneCluster, cuts-from))
		someAtOnce(t, len(o.cuts), 4, func(t *testing.T, i int) {
			t.Helper()
			o.restore(t, fmt.Sprint("cut", from+i), o.cuts[i], []int{1, 4, 3, 1, 2, 1, 5}[(from+i)%7])
		})
	})
}

// someAtOnce runs n subtests that wait more than they work, whatever -parallel says.
func someAtOnce(t *testing.T, n, most int, run func(t *testing.T, i int)) {
	t.Helper()
	var wg sync.WaitGroup
	slots := make(chan struct{}, most)
	for i := range n {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			t.Run(strconv.Itoa(i), func(t *testing.T) { run(t, i) })
		})
	}
	wg.Wait()
}

// cut names something to restore. It holds all that was answered before from, and nothing that
// was sent after until.
type cut struct {
	flags       []string
	from, until time.Duration
}

// original is what is left of a cluster that was cut.
type original struct {
	in   *inbox
	load *Workload
	cuts []cut
}

func (o *original) began() time.Time { return o.load.History().Start() }

// cutUnderFaults makes backups at random moments; every third cut is a time in the archived log.
func cutUnderFaults(t *testing.T, seed uint64, cuts int) *original {
	t.Helper()
	ctx, random, o := within(t, 10*time.Minute), rand.New(rand.NewPCG(seed, 0)), &original{in: newInbox(t)}
	r := o.in.original(t, 3)
	backups, log := filepath.Join(t.TempDir(), "backups"), filepath.Join(t.TempDir(), "log")
	o.load, _ = r.load(WorkloadConfig{Seed: seed, Clients: 8, Accounts: 12, Think: 30 * time.Millisecond})
	nemesis := &Nemesis{Cluster: r.cluster, Steps: Plan(seed, r.cluster.Nodes(), []Fault{FaultKill, FaultPause, FaultStorm, FaultAll, FaultSplit}, 1000, time.Second)}
	nemesis.Steps[0].After = 0
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	o.in.slow.Store(true)
	wg.Go(func() { o.load.Run(running) })
	wg.Go(func() {
		_, _ = r.cli.Run(running, "backup", "run", "--to", log, "--log-every", "1s", "--share", "100", "--addr", r.addr())
	})
	r.awaitPoint(ctx, log, time.Now())
	wg.Go(func() { r.check("nemesis", nemesis.Run(running)) })
	for i := range cuts {
		pause(ctx, time.Duration(random.Int64N(int64(time.Second))))
		c := cut{from: o.load.History().Now()}
		if i%3 == 1 {
			at := time.Now()
			r.awaitPoint(ctx, log, at)
			c = cut{[]string{"--from", log, "--at", at.Format(time.RFC3339Nano)}, 0, at.Sub(o.began())}
		} else {
			c.flags = []string{"--from", backups, "--backup", r.backUp(ctx, backups)}
			c.until = o.load.History().Now()
		}
		o.cuts = append(o.cuts, c)
	}
	o.in.slow.Store(false)
	stop()
	wg.Wait()
	r.audit() // the receiver has all events now
	r.kill(r.cluster.Nodes()...)
	t.Logf("%d operations, faults: %v", o.load.History().Tally().Ops, nemesis.Faults())
	return o
}

// backUp tries until there is a backup, and returns its id.
func (r *rig) backUp(ctx context.Context, to string) string {
	r.t.Helper()
	var made struct{ ID string }
	must(r.t, eventually(ctx, "a backup", func(ctx context.Context) error {
		res, err := r.cli.Run(ctx, "backup", "create", "--to", to, "--share", "100", "--json", "--addr", r.addr())
		if err == nil && res.Code != 0 {
			r.t.Logf("a backup has failed: %s", res.Stderr)
		}
		return json.Unmarshal(res.Stdout, &made)
	}))
	return made.ID
}

// awaitPoint waits until the archived log reaches beyond a time.
func (r *rig) awaitPoint(ctx context.Context, archive string, at time.Time) {
	r.t.Helper()
	must(r.t, eventually(ctx, "the archived log", func(ctx context.Context) error {
		pause(ctx, 300*time.Millisecond)
		res, _ := r.cli.Run(ctx, "backup", "list", "--from", archive, "--json")
		var list struct {
			Backups []struct{ Log []struct{ To time.Time } }
		}
		_ = json.Unmarshal(res.Stdout, &list)
		for _, b := range list.Backups {
			if len(b.Log) > 0 && b.Log[len(b.Log)-1].To.After(at) {
				return nil
			}
		}
		return fmt.Errorf("%s%s", res.Stdout, res.Stderr)
	}))
}

// restore restores one cut into a cluster of its own, and checks it.
func (o *original) restore(t *testing.T, name string, c cut, nodes int) restoreReport {
	t.Helper()
	ctx, r := within(t, 10*time.Minute), o.in.cluster(t, name, nodes)
	report := r.fillDirectory(r.cluster.Nodes()[nodes/2], append([]string{"backup", "restore"}, c.flags...)...)
	r.up(r.cluster.Nodes()...)
	ops := r.kept(o.load.History().Ops(), o.began(), max(c.from, report.Cut.Sub(o.began())))
	for _, op := range ops {
		if op.Call > c.until {
			t.Fatalf("key %q was sent at %v, and is in a cut of %v", op.Key, op.Call, c.until)
		}
	}
	replayed, before := len(ops), r.statement(ctx).String()
	ops = append(ops, r.depositEverywhere(ctx, o.load.Accounts())...)
	if repeated, fresh, _ := o.in.compare(name, report.Epoch); repeated+fresh > 0 || r.statement(ctx).String() != before {
		t.Error("events have travelled before the cluster was resumed")
	}
	r.resume()
	r.audit()
	r.check("money", r.money(ops, o.load.Accounts()))
	repeated, fresh, err := o.in.compare(name, report.Epoch)
	r.check("ids", err)
	if replayed == 0 || repeated != report.Sinks["hook"] || fresh < len(o.load.Accounts()) {
		t.Errorf("too few keys or events; the report has announced %d repetitions", report.Sinks["hook"])
	}
	t.Logf("%s into %d nodes: %d keys replay; the sink has %d events under old ids, %d under new ones", c.flags[2], nodes, replayed, repeated, fresh)
	return report
}

// One backup is restored twice, and a backup of the second cluster once more while it is paused.
func TestProcessRestoreTwice(t *testing.T) {
	beside(t)
	ctx, in := within(t, 5*time.Minute), newInbox(t)
	old, archive := in.original(t, 1), t.TempDir()
	file := filepath.Join(t.TempDir(), "sources.json")
	must(t, os.WriteFile(file, []byte(`{"shop": {"webhook": {"secret": "secret:who", "retry_horizon": "1h"}, "routes": {"*": "ignore"}}}`), 0o600))
	old.succeeds("sources", "set", "-f", file, "--addr", old.addr())
	old.succeeds("sinks", "pause", "hook", "--addr", old.addr())
	old.deposit(ctx, "x", "1", 1)
	old.backUp(ctx, archive)
	old.succeeds("sinks", "resume", "hook", "--addr", old.addr())
	old.audit()

	epoch := uint64(1)
	for _, name := range []string{"one", "two", "three"} {
		r := in.cluster(t, name, 1)
		report := r.fillDirectory(name+"-0", "backup", "restore", "--from", archive)
		r.up(name + "-0")
		if name == "two" {
			archive = t.TempDir()
			r.backUp(ctx, archive)
		}
		if text := r.succeeds("cluster", "resume", "--addr", r.addr()); !strings.Contains(text, "sinks resumed: none; sources resumed: shop") {
			t.Errorf("%s: an operator had paused the sink, the restore the source: %s", name, text)
		}
		r.succeeds("sinks", "resume", "hook", "--addr", r.addr())
		r.deposit(ctx, "x", "2", 1)
		r.audit()
		if repeated, fresh, err := in.compare(name, report.Epoch); repeated != 1 || fresh != 1 || err != nil || report.Epoch <= epoch {
			t.Errorf("%s: %d old and %d new events, epoch %d after %d: %v", name, repeated, fresh, report.Epoch, epoch, err)
		}
		epoch = report.Epoch
	}
}

// A receiver that knows no keys was called after the cut.
func TestProcessRestoreChargesOnce(t *testing.T) {
	beside(t)
	var charges atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { charges.Add(1) }))
	defer receiver.Close()
	ctx, config := within(t, 5*time.Minute), ProcessConfig{Nodes: []string{"n"}, Args: []string{"--shards", "1"}}
	old, archive, file := start(t, config), t.TempDir(), filepath.Join(t.TempDir(), "sinks.json")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `{"pay": {"subscribe": {"account": ["*"]}, "http": {"url": %q, "unknown": "park"}}}`, receiver.URL), 0o600))
	old.succeeds("sinks", "set", "-f", file, "--addr", old.addr())
	old.succeeds("sinks", "pause", "pay", "--addr", old.addr())
	old.deposit(ctx, "x", "1", 1)
	old.backUp(ctx, archive)
	old.succeeds("sinks", "resume", "pay", "--addr", old.addr())
	old.audit()

	r := prepare(t, config)
	r.fillDirectory("n", "backup", "restore", "--from", archive)
	r.up("n")
	r.resume()
	r.succeeds("sinks", "resume", "pay", "--addr", r.addr())
	r.deposit(ctx, "x", "2", 1)
	if report, err := r.cli.Audit(ctx, r.addr()); err != nil || !report.OK || report.Parked != 1 {
		t.Fatalf("want one parked lane: %+v, %v", report, err)
	}
	id := regexp.MustCompile(`[0-9a-f-]{36}`).FindString(r.succeeds("sinks", "settle", "pay", "--addr", r.addr()))
	r.succeeds("sinks", "settle", "pay", id, "--happened", "--addr", r.addr())
	r.audit()
	if charges.Load() != 2 {
		t.Errorf("%d calls for 2 deposits", charges.Load())
	}
}
