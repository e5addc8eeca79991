package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/base/syncutil"
)

// These name the rows of "make bench STAGES=peers-versions".
const (
	onThreeNodes   = "three nodes"
	onOneNode      = "one node"
	afterWindow    = ", after a window of 10 s"
	inTypeScript   = ", TypeScript worker"
	inTurns        = ", in turns"
	commandsOn     = "plain commands on "
	unaryOn        = "unary commands on "
	whileKilled    = ", while a node is killed"
	besideEvents   = ", beside single events"
	withOneClient  = "one client on three nodes"
	oneUnaryClient = withOneClient + ", unary commands"
	onThisVersion  = ", " + thisVersion
)

// shortWindow is the idempotency window of the row that measures orders beside their cleanup.
const shortWindow = 10 * time.Second

// prepare starts a cluster. It returns its load, that load's client, and the audit that must pass afterwards.
type prepare func(ctx context.Context, r *run) (l *load, via caller, audit func() error, _ error)

func versionRows(o options) []row {
	unaryInTurns := row{unaryOn + onThreeNodes + inTurns, oneAfterAnother(unaryCommands(3))}
	if o.delay > 0 { // the orders' vendor is on loopback
		return []row{unaryInTurns}
	}
	rows := []row{
		{onThreeNodes + inGo, together(securedOrders(golang(), 3))},
		{onThreeNodes + inGo + inTurns, oneAfterAnother(securedOrders(golang(), 3))},
		{onThreeNodes + inGo + afterWindow, together(besideCleanup(securedOrders(golang(), 3)))},
		{onThreeNodes + inPython, together(securedOrders(python(), 3))},
		{onThreeNodes + inTypeScript, together(securedOrders(typeScript(), 3))},
		{onOneNode + inGo, together(securedOrders(golang(), 1))},
		{onOneNode + inPython, together(securedOrders(python(), 1))},
		{onOneNode + inPython + inTurns, oneAfterAnother(securedOrders(python(), 1))},
		{commandsOn + onThreeNodes, together(securedCommands(3))},
		{commandsOn + onOneNode, together(securedCommands(1))},
		{commandsOn + onThreeNodes + whileKilled, oneAfterAnother(whileNodeIsKilled(securedCommands(3)))},
		{unaryOn + onThreeNodes, together(unaryCommands(3))},
		{unaryOn + onOneNode, together(unaryCommands(1))},
		unaryInTurns,
		{oneUnaryClient, together(fromOneClient(unaryCommands(3)))},
	}
	if o.rate > 0 {
		rows = append(rows, row{unaryOn + onThreeNodes + besideEvents, oneAfterAnother(withEventProbe(unaryCommands(3)))})
	}
	for _, l := range languages() {
		rows = append(rows, row{l.oneClientRow(), together(fromOneClient(securedOrders(l, 3)))})
	}
	return rows
}

func (l language) oneClientRow() string { return withOneClient + ", " + l.name + " worker" }

// together measures a cluster of this version and one of the last release at the same time, so that a change in the
// machine's speed affects both. It has only further figures.
func together(start prepare) func(context.Context, *run) (figures, error) {
	return pair(start, func(warmup time.Duration, measure measureVersion) error {
		from := time.Now().Add(warmup)
		return onBoth(func(version int) error { return measure(version, from) })
	})
}

// oneAfterAnother is like [together], but leaves one cluster idle while it measures the other, in random order. That
// is fair to a version that waits for the scheduler more than the other does.
func oneAfterAnother(start prepare) func(context.Context, *run) (figures, error) {
	return pair(start, func(warmup time.Duration, measure measureVersion) error {
		for _, i := range rand.Perm(2) {
			if err := measure(i, time.Now().Add(warmup)); err != nil {
				return fmt.Errorf("%s: %w", []string{thisVersion, lastRelease}[i], err)
			}
		}
		return nil
	})
}

// measureVersion measures and audits this version (0) or the last release (1), with a warm-up that ends at from.
type measureVersion func(version int, from time.Time) error

// pair starts a cluster of each version, and lets a function decide when they are measured.
func pair(start prepare, schedule func(warmup time.Duration, measure measureVersion) error) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (none figures, _ error) {
		old, err := r.second()
		if err != nil {
			return none, err
		}
		defer old.stop()
		old.server, old.checkout = filepath.Join(r.release, "dist/writ"), r.release
		clusters := [2]*run{r, old}
		var loads [2]*load
		var callers [2]caller
		var audits [2]func() error
		if err := onBoth(func(i int) (err error) {
			loads[i], callers[i], audits[i], err = start(ctx, clusters[i])
			return err
		}); err != nil {
			return none, err
		}
		var measured [2]figures
		err = schedule(r.warmup, func(i int, from time.Time) (err error) {
			if measured[i], err = loads[i].measureNodes(ctx, callers[i], from); err != nil {
				return err
			}
			return audits[i]()
		})
		r.further[onThisVersion], r.further[onRelease] = measured[0], measured[1]
		return none, err
	}
}

// second returns a run for a cluster of the last release, with ports and a directory of its own. The caller stops it.
func (r *run) second() (*run, error) {
	old := *r
	old.dir, old.port = filepath.Join(r.dir, "release"), r.port+20
	return &old, os.Mkdir(old.dir, 0o700)
}

// onBoth calls a function for this version (0) and for the last release (1) at the same time.
func onBoth(do func(version int) error) error {
	var both errgroup.Group
	for i, name := range []string{thisVersion, lastRelease} {
		both.Go(func() error {
			if err := do(i); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	return both.Wait()
}

// measureNodes is like [load.measureFrom], and adds the commits and the memory of Writ's nodes, and the worker's CPU time.
func (l *load) measureNodes(ctx context.Context, via caller, from time.Time) (figures, error) {
	const metric = "writ_commits_total"
	before, err := l.metric(ctx, metric)
	if err != nil {
		return figures{}, err
	}
	workerBefore := l.workerSeconds()
	f, err := l.measureFrom(ctx, via, 0, from)
	if err != nil {
		return figures{}, err
	}
	f[workerProcessor] = 1000 * (l.workerSeconds() - workerBefore) / float64(l.done.Count)
	after, scrapeErr := l.metric(ctx, metric)
	f[commits] = (after - before) / float64(l.done.Count)
	f[memory], err = l.peakMemory()
	return f, errors.Join(scrapeErr, err)
}

func securedOrders(l language, nodes int) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		return shopWithVendor(l.onSecuredWrit(nodes), writRoutes(), true)(ctx, r)
	}
}

// securedCommands is the standard load, through the Go client.
func securedCommands(nodes int) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		if err := r.secure(ctx); err != nil {
			return nil, nil, nil, err
		}
		return standardLoad(nodes, viaGo)(ctx, r)
	}
}

func standardLoad(nodes int, client connect) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		l, audit, err := loadOnWrit(ctx, r, nodes, payload)
		if err != nil {
			return nil, nil, nil, err
		}
		via, err := client(ctx, r)
		return l, via, audit, err
	}
}

// besideCleanup shortens the window, and extends the warm-up until the nodes remove as much as the load creates.
func besideCleanup(start prepare) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		r.nodeFlags = []string{"--window", shortWindow.String(), "--retry-horizon", shortWindow.String()}
		r.warmup = max(r.warmup, shortWindow*3/2) // a lane stays up to half a window longer
		l, via, audit, err := start(ctx, r)
		return l, via, func() error {
			removed, err := r.metric(ctx, "writ_idle_lanes_removed_total")
			if err == nil && removed == 0 {
				return errors.New("the run does not count, because the nodes have removed no lane")
			}
			return errors.Join(err, audit())
		}, err
	}
}

// whileNodeIsKilled kills the last node when the warm-up ends. The longest wait is then the pause of its shards.
func whileNodeIsKilled(start prepare) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		r.duration = time.Second
		l, via, _, err := start(ctx, r)
		if err == nil {
			last := len(r.nodes) - 1
			victim := r.nodes[last]
			r.processes, r.nodes, r.http, l.settle = r.processes[:last], r.nodes[:last], r.http[:last], nil
			context.AfterFunc(ctx, victim.Kill) // also if the load never begins
			l.beside = func(ctx context.Context, from, _ time.Time) (float64, error) {
				syncutil.Sleep(ctx, time.Until(from))
				victim.Kill()
				return 0, nil
			}
		}
		return l, via, func() error { return nil }, err // an audit needs all replicas
	}
}

// firstReports is how long a new worker may need to tell all nodes that it keeps its results. Until then, most calls go
// through their ledgers.
const firstReports = 2 * time.Second

// fromOneClient is for a lone call's latency and commits, which no two calls then share. That needs no warm-up.
func fromOneClient(start prepare) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		r.warmup, r.duration = 0, r.duration/3
		l, via, audit, err := start(ctx, r)
		if err == nil {
			l.clients = 1
			syncutil.Sleep(ctx, firstReports)
		}
		return l, via, audit, err
	}
}

// pairRatio returns the median of a figure's ratios between the versions. It is NaN for a row without runs.
func (r results) pairRatio(name string, figure int) float64 {
	var ratios []float64
	for i, own := range r[name+onThisVersion] {
		ratios = append(ratios, own[figure]/r[name+onRelease][i][figure])
	}
	_, median, _ := spreadOf(ratios)
	return median
}

// pairTable lists every pair, and each row's median ratios.
func (r results) pairTable(rows []row) string {
	columns := []struct {
		figure, decimals int
		title            string
	}{
		{perSecond, 0, "per second"},
		{p50, 2, "p50, ms"},
		{p99, 1, "p99, ms"},
		{longest, 0, "longest, ms"},
		{eventDelay, 1, "events' delay, ms"},
		{processor, 3, "servers' CPU per call, ms"},
		{workerProcessor, 2, "worker's CPU per call, ms"},
		{commits, 2, "commits per call"},
		{memory, 0, "nodes' peak memory, MiB"},
	}
	var b strings.Builder
	b.WriteString("| this version ÷ last release | pair |")
	for _, c := range columns {
		fmt.Fprintf(&b, " %s |", c.title)
	}
	b.WriteString("\n|---|---|" + strings.Repeat("---|", len(columns)))
	for _, row := range rows {
		if math.IsNaN(r.pairRatio(row.name, perSecond)) {
			continue
		}
		for i, own := range r[row.name+onThisVersion] {
			fmt.Fprintf(&b, "\n| %s | %d |", row.name, i+1)
			for _, c := range columns {
				a, z := own[c.figure], r[row.name+onRelease][i][c.figure]
				b.WriteString(cell(a/z, " %.*f ÷ %.*f = %.2f |", c.decimals, a, c.decimals, z, a/z))
			}
		}
		fmt.Fprintf(&b, "\n| %s | median |", row.name)
		for _, c := range columns {
			median := r.pairRatio(row.name, c.figure)
			b.WriteString(cell(median, " **%.2f** |", median))
		}
	}
	return b.String() + "\n"
}

// cell formats a cell of a table. It is empty if a row lacks the figure, such as one without a worker.
func cell(ratio float64, format string, args ...any) string {
	if math.IsNaN(ratio) {
		return " |"
	}
	return fmt.Sprintf(format, args...)
}

// versionTargets returns the targets of this version against 0.13.0.
func (r results) versionTargets(o options) []target {
	of := func(name, what string, figure int, sign string, bound float64) target {
		return target{name + ": " + what + " ÷ last release", r.pairRatio(name, figure), sign, bound}
	}
	const unary = unaryOn + onThreeNodes
	switch {
	case o.delay > 0:
		return []target{of(unary+inTurns, "throughput", perSecond, "≥", 0.95)}
	case o.rate > 0:
		return []target{of(unary+besideEvents, "p99", p99, "≤", 1.2), of(unary+besideEvents, "events' delay", eventDelay, "≤", 1.2)}
	}
	targets := []target{
		of(unary, "servers' CPU time", processor, "≤", 0.8),
		of(unary, "nodes' memory", memory, "≤", 1.1),
		of(unary+inTurns, "throughput", perSecond, "≥", 1.15),
		of(unaryOn+onOneNode, "servers' CPU time", processor, "≤", 0.9),
		of(onThreeNodes+inGo, "throughput", perSecond, "≥", 1.05),
		of(onThreeNodes+inPython, "worker's CPU time", workerProcessor, "≤", 0.85),
		of(onThreeNodes+inTypeScript, "worker's CPU time", workerProcessor, "≤", 0.8),
		of(oneUnaryClient, "p50", p50, "≤", 1.05),
		of(golang().oneClientRow(), "p50", p50, "≤", 1.05),
		of(commandsOn+onThreeNodes+whileKilled, "longest wait", longest, "≤", 1.1),
	}
	for _, l := range languages() {
		name := l.oneClientRow()
		targets = append(targets, target{name + ": commits per order", r.median(name+onThisVersion, commits), "≤", 5.5})
	}
	return targets
}
