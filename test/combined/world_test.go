package combined

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/actors/client"
	formats "writ/base/format"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

const (
	// patience is how long a healthy cluster may take to become ready, or to finish its work. It exceeds the
	// longest backoff of a sink.
	patience = 7 * time.Minute
	// recoveryTime is how long after the end of a fault the cluster may still be affected by it.
	recoveryTime = 20 * time.Second
)

// world is one run: the cluster, its users, and a record of what was done to it. One goroutine, the
// driver, performs the actions. The clients of the features run beside it.
type world struct {
	ctx         context.Context //nolint:containedctx // it lasts for the whole run
	end         func()          // ends the run
	seed        uint64
	dir         string
	start       time.Time
	verbose     bool
	network     *virtual.Network
	limits      node.Limits
	credentials *secured.Credentials
	tree        sharding.Tree // the number of shards with which the cluster has begun
	history     hash.Hash64   // of the time, sender and data of each network write
	client      *client.Client
	features    []feature
	application *application
	// patientClient does not give up on a node that takes long to answer.
	patientClient *client.Client

	// Only the driver uses these fields.
	nodes       []*machine
	generation  int // the number of restores and recoveries so far
	faults      []fault
	archive     *archive
	recovery    *restoreReport // of a forced recovery whose report has not been checked yet
	stopClients func()
	rounds      int       // the number of times that the clients were started
	settledAt   time.Time // the last time at which all replicas were known to be equal
	operations  sync.WaitGroup

	mu       sync.Mutex
	timeline timeline
	causes   int
	reported map[string]bool
	counts   map[string]int
}

// fault is a fault in progress.
type fault struct {
	until time.Time
	end   func()
}

func newWorld(ctx context.Context, seed uint64, dir string) *world {
	w := &world{
		ctx: ctx, seed: seed, dir: dir, start: time.Now(), verbose: os.Getenv(verboseVariable) != "",
		network: virtual.NewNetwork(), history: fnv.New64a(), limits: node.DefaultLimits(),
		reported: map[string]bool{}, counts: map[string]int{}, timeline: newTimeline(),
	}
	w.connect()
	return w
}

// run performs a plan, and prints what it does and each violation that it finds.
func run(ctx context.Context, p plan, dir string) {
	w := newWorld(ctx, p.seed, dir)
	w.application = newApplication(w)
	w.features = allFeatures(w.application)
	w.simulate()
	w.drawLimits()
	if !p.dense {
		firstFormat = formats.Max - 1 // visits raises it
	}
	w.drive(func() {
		if w.setUp(p.nodes); p.dense {
			w.runDense(p.steps)
		} else {
			w.runLong(p.steps)
		}
		w.settle()
		w.archive.stop()
		w.checkBackups()
	})
}

// runLong performs the steps of a plan that is not dense.
func (w *world) runLong(steps []step) {
	for _, s := range steps {
		r := random(w.seed, "step", s.number)
		w.pass(pick(r, between(r, 0, time.Second), between(r, time.Second, 10*time.Second), between(r, 10*time.Second, 40*time.Second)))
		if r.IntN(4) == 0 {
			w.startWork(r)
		}
		w.perform(s, r)
	}
	w.pass(30 * time.Second)
	w.endFaults()
	w.pass(2 * time.Minute) // for harm that lasts longer than its cause
}

func (w *world) perform(s step, r *rand.Rand) {
	w.printHistory()
	w.printf(stepMark, "%d. %s", s.number, s.action.name)
	s.action.do(w, r)
}

// drive runs the driver until it returns or a violation ends the run, and then prints the statistics.
func (w *world) drive(driver func()) {
	ended, end := context.WithCancel(w.ctx)
	w.end = end
	go func() { // must ends this goroutine
		defer w.end()
		driver()
	}()
	<-ended.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(w.counts)) {
		_, _ = fmt.Fprintf(os.Stdout, "%s%s: %d\n", countMark, what, w.counts[what])
	}
	w.printHistory()
}

// printHistory precedes each action too, so that two runs show when they began to differ.
func (w *world) printHistory() { w.printf(historyMark, "%016x", w.history.Sum64()) }

func (w *world) printf(mark, format string, args ...any) {
	text := strings.ReplaceAll(strings.TrimSpace(fmt.Sprintf(format, args...)), "\n", " | ")
	_, _ = fmt.Fprintf(os.Stdout, "%s%s [%v]\n", mark, text, time.Since(w.start).Round(time.Millisecond))
}

// describe adds a line to the list of actions that a failure prints.
func (w *world) describe(format string, args ...any) { w.printf(stepMark+"- ", format, args...) }

// debugf always formats its text. That can draw random numbers, and a verbose run must have the same history.
func (w *world) debugf(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); w.verbose {
		w.printf("  ", "%s", text)
	}
}

// violation is a broken invariant. The run goes on for a minute after it, and reports each invariant once.
type violation struct{ invariant, details string }

func (v *violation) Error() string { return v.invariant + ": " + v.details }

func violated(invariant, format string, args ...any) error {
	return &violation{invariant, fmt.Sprintf(format, args...)}
}

// violationsIn splits a joined error. An error that is not a violation means that a healthy cluster
// has failed a request.
func violationsIn(err error) (all []*violation) {
	switch err := err.(type) { //nolint:errorlint // a wrapped error is one error
	case nil:
	case *violation:
		all = append(all, err)
	case interface{ Unwrap() []error }:
		for _, each := range err.Unwrap() {
			all = append(all, violationsIn(each)...)
		}
	default:
		all = append(all, &violation{"ready means that it works", err.Error()})
	}
	return all
}

// report prints the violations in err whose invariants have not been reported yet.
func (w *world) report(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range violationsIn(err) {
		if !w.reported[v.invariant] {
			w.printf(violationMark, "%v", v)
			(*process)(nil).run(func() { time.AfterFunc(time.Minute, w.end) })
		}
		w.reported[v.invariant] = true
	}
}

// must reports an error after which the run cannot continue, and ends the driver.
func (w *world) must(err error) {
	if err != nil {
		w.report(err)
		runtime.Goexit()
	}
}

// count adds to the statistics at the end of a run, which show what the run has exercised.
func (w *world) count(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts[what]++
}

// newCause returns a unique name for a business request.
func (w *world) newCause(prefix string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.causes++
	return fmt.Sprint(prefix, w.causes)
}

// inject registers a fault that has just begun, and ends it after a while. Without machines, it concerns
// the whole cluster.
func (w *world) inject(kind periodKind, duration time.Duration, end func(), machines ...*machine) {
	endPeriod := w.beginOn(kind, machines...)
	w.faults = append(w.faults, fault{time.Now().Add(duration), func() { end(); endPeriod() }})
	slices.SortStableFunc(w.faults, func(a, b fault) int { return a.until.Compare(b.until) })
}

// pass lets time pass, and ends the faults that are due.
func (w *world) pass(d time.Duration) {
	until := time.Now().Add(d)
	for {
		for len(w.faults) > 0 && !w.faults[0].until.After(time.Now()) {
			w.endFirstFault()
		}
		wait := min(time.Until(until), time.Second) // a node that crashes meanwhile adds a fault
		if wait <= 0 {
			break
		}
		if len(w.faults) > 0 {
			wait = min(wait, time.Until(w.faults[0].until))
		}
		<-time.After(wait)
	}
	w.checkNodesRun()
}

func (w *world) endFirstFault() {
	f := w.faults[0]
	w.faults = w.faults[1:]
	f.end()
}

func (w *world) endFaults() {
	for len(w.faults) > 0 {
		w.endFirstFault()
	}
}

// eventually calls try until it succeeds, and returns its last error if patience runs out.
func (w *world) eventually(firstPause time.Duration, try func() error) error {
	deadline := time.Now().Add(patience)
	for pause := firstPause; ; pause += pause / 2 {
		err := try()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		w.debugf("not yet: %v", err)
		w.pass(pause)
	}
}

// startClients starts the clients of all features.
func (w *world) startClients() {
	var clients []func(*user)
	for _, f := range w.features {
		clients = append(clients, f.clients(w)...)
	}
	w.stopClients = w.runClients(clients, time.Second)
}

// runClients calls each client again and again, with random pauses, until stop is called.
func (w *world) runClients(clients []func(*user), longestPause time.Duration) (stop func()) {
	w.rounds++
	stopped, cancel := context.WithCancel(w.ctx)
	var running sync.WaitGroup
	for i, use := range clients {
		u := &user{random(w.seed, "client", w.rounds, i), stopped.Done()}
		running.Go(func() {
			for u.wait(between(u.Rand, 0, longestPause)) {
				use(u)
			}
		})
	}
	return func() { cancel(); running.Wait() }
}

// user is the source of randomness and of pauses for one client.
type user struct {
	*rand.Rand
	stop <-chan struct{}
}

// wait pauses, and returns false if the client must stop.
func (u *user) wait(d time.Duration) bool {
	select {
	case <-u.stop:
		return false
	case <-time.After(d):
		return true
	}
}

// settle ends all faults and stops the clients. It does what the manual advises an operator to do, and waits until
// the work under way has ended. It then runs each check, and the audit, once.
func (w *world) settle() {
	w.endFaults()
	w.awaitReady(w.nodes...)
	w.stopClients()
	w.operations.Wait()
	var lanes []*nodev1.LaneInfo
	var listedAt time.Time
	w.must(w.eventually(4*time.Second, func() (err error) {
		listedAt = time.Now()
		if lanes, err = w.repair(); err != nil {
			return err
		}
		err = w.unexplained(lanes)
		for _, f := range w.features {
			err = errors.Join(err, f.unfinished(w, lanes))
		}
		return err
	}))
	for _, f := range w.features {
		w.report(f.check(w))
	}
	w.report(w.checkAudit(lanes, listedAt))
	w.report(w.checkNoProblems(lanes))
	w.report(w.checkMemory())
	w.recovery = nil
	w.settledAt = time.Now()
}

// repair runs the repairs of all features. It returns the lanes that have waiting events afterwards.
func (w *world) repair() ([]*nodev1.LaneInfo, error) {
	lanes, err := list[nodev1.LaneInfo](w, "lanes", "list")
	for _, f := range w.features {
		f.repair(w, lanes)
	}
	if len(lanes) == 0 {
		return lanes, err
	}
	return list[nodev1.LaneInfo](w, "lanes", "list")
}
