// Package task runs and schedules a node's background work, such as cleanup, scans and copies.
//
// A task is a function that does one short step from a position, and returns the next position. The runner
// keeps that position, yields to clients between steps, retries failed steps, and counts the progress.
//
// A task runs only as long as the node leads the data that it works on. After a failover or a split, the new
// leaders start it again from the zero position. A step must therefore be safe to repeat, and must find the
// remaining work in replicated data.
package task

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/base/system"
)

const (
	// firstRetry and maxRetry bound the pause after a failed step.
	firstRetry, maxRetry = 250 * time.Millisecond, 5 * time.Second
	// warnEvery is the interval between two log lines about a task that keeps failing. Failures that are further
	// apart than forgetAfter are unrelated.
	warnEvery, forgetAfter = time.Minute, 2 * time.Minute
)

// UntilWoken is a rest that only Task.Wake ends.
const UntilWoken time.Duration = math.MaxInt64

// Task is one piece of background work, with a position of type P.
type Task[P any] struct {
	// Name is the type of work. It is a label of metrics, so it must not name a shard or a tenant.
	Name string
	// Subject tells the log what the task works on.
	Subject slog.Attr
	// Wake ends a rest early, but not before MinRest has passed. It may be nil.
	Wake    <-chan struct{}
	MinRest time.Duration
	// Step does some work, and returns the position of the next step. That position is used even if it fails.
	Step func(ctx context.Context, from P) (P, Result, error)
}

// Result describes a step.
type Result struct {
	Class Class
	// Items is the number of entities, lanes or shards that the step has handled.
	Items int
	// Skipped is the number of further items that a step of cleanup has only read.
	Skipped int
	// Took is the time of the step, including its waits for the disk and for commits.
	Took time.Duration
	// Cost is an estimate of the CPU time that the step has caused outside Took. It is spread over the node's CPUs.
	Cost time.Duration
	// Share, unless it is 0, replaces the share that the class has under full load.
	Share float64
	// ChangesEntities keeps the step from yielding to its own changes. The class Due implies it.
	ChangesEntities bool
	// Commands is the number of commands that the step has sent. They are paced by the node's load, not by a Cost.
	Commands int
	// Rest is the time until the next step is needed.
	Rest time.Duration
	// Done ends the task.
	Done bool
}

// Status describes a node's tasks of one name.
type Status struct {
	// Items and Failures count handled items and failed steps since the node started.
	Items, Failures uint64
	// Failing is the longest time for which every step of one task has failed.
	Failing time.Duration
	// Worked is the sum of [Result.Took].
	Worked time.Duration
	// Cleans is set if the tasks report a lag. Lag is the largest one, and FallsBehind is set if it keeps growing.
	Cleans      bool
	Lag         time.Duration
	FallsBehind bool
}

// Runner is the scheduler of a node's background work. It is safe for concurrent use.
type Runner struct {
	log  *slog.Logger
	cpus time.Duration
	// scans holds an element for each read that [Runner.Scan] has let begin.
	scans chan struct{}

	began          time.Time
	congestedUntil atomic.Int64 // in nanoseconds since began
	congestedFor   atomic.Int64 // in nanoseconds

	mu      sync.Mutex
	load    load
	led     float64 // see SetLed
	budget  allowance
	classes [classes]allowance
	quietAt time.Time // see quietAfter
	works   map[string]*work
	failing map[*failure]bool
}

// work is what a runner knows about the tasks of one name.
type work struct {
	Status
	allowance allowance
	creation  creation
	backlog   backlog
}

// failure is a series of failed steps of one task.
type failure struct {
	name                  string
	since, latest, warned time.Time
}

// NewRunner returns a runner. Its node is idle until [Runner.CountCalls] says otherwise.
func NewRunner(log *slog.Logger) *Runner {
	return &Runner{
		log: log, began: time.Now(), led: 1, cpus: time.Duration(system.CPUs()), load: load{measured: time.Now(), countedFrom: time.Now()},
		works: map[string]*work{}, failing: map[*failure]bool{}, scans: make(chan struct{}, max(1, system.CPUs()/2)),
	}
}

// work returns the entry of a name, which it creates if necessary. The caller holds mu.
func (r *Runner) work(name string) *work {
	w := r.works[name]
	if w == nil {
		none := movingRate{measured: time.Now()}
		w = &work{creation: creation{created: none, due: none}, backlog: backlog{due: map[uint32]time.Time{}}}
		r.works[name] = w
	}
	return w
}

// Run makes the steps of a task until it is done or the context ends.
func Run[P any](ctx context.Context, r *Runner, t Task[P]) {
	var position P
	retry := backoff.ExponentialBackOff{InitialInterval: firstRetry, Multiplier: 2, MaxInterval: maxRetry}
	failed := &failure{name: t.Name}
	r.record(failed, nil) // show the task in the metrics
	defer r.record(failed, nil)
	for ctx.Err() == nil {
		began := time.Now()
		next, result, err := t.Step(ctx, position)
		took := time.Since(began)
		position = next
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			retry.Reset()
		} else {
			result.Rest = max(result.Rest, retry.NextBackOff())
		}
		if model.IsSealed(err) { // not a failure, because the work continues in the shard's children
			err = nil
		}
		if r.record(failed, err) {
			r.log.Warn("background work keeps failing", slog.String("task", t.Name), t.Subject, slog.Any("error", err))
		}
		owed := r.Charge(t.Name, result)
		if result.Done || r.wait(ctx, result.Class, owed) != nil {
			return
		}
		r.yieldCommands(ctx, result.Commands, took)
		t.rest(ctx, result.Rest)
	}
}

func (t Task[P]) rest(ctx context.Context, d time.Duration) {
	var over <-chan time.Time
	switch {
	case d <= 0:
		return
	case d != UntilWoken:
		over = time.After(d)
	}
	if t.MinRest > 0 {
		syncutil.Sleep(ctx, min(d, t.MinRest))
	}
	select {
	case <-over:
	case <-t.Wake:
	case <-ctx.Done():
	}
}

// Signal wakes the task that listens on a channel, which must have a buffer. It never blocks.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// record notes whether a step has failed, and reports whether it is time to warn that its task keeps failing.
func (r *Runner) record(f *failure, err error) (warn bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	total := r.work(f.name)
	if err == nil {
		delete(r.failing, f)
		return false
	}
	total.Failures++
	now := time.Now()
	if !r.failing[f] {
		r.failing[f], f.since = true, now
	}
	recurs := now.Sub(f.latest) <= forgetAfter
	warn = recurs && now.Sub(f.warned) >= warnEvery
	if warn || !recurs {
		f.warned = now
	}
	f.latest = now
	return warn
}

// Statuses returns the status of the tasks that have run on this node, by name. The node calls it every few
// seconds, which keeps the runner's measurements recent while no task runs.
func (r *Runner) Statuses() map[string]Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.load.busy(now)
	all := map[string]Status{}
	for name, w := range r.works {
		w.creation.floor(now)
		w.Lag, w.FallsBehind = w.backlog.observe(now)
		all[name] = w.Status
	}
	for f := range r.failing {
		s := all[f.name]
		s.Failing = max(s.Failing, time.Since(f.since))
		all[f.name] = s
	}
	return all
}

// ForEach keeps one call of run going for each thing that the node currently owns, such as a shard, until the
// context ends. It asks what the node owns at every interval, and when it is woken, which also wakes the calls.
// It cancels the calls for things that are gone, and repeats a call that has returned if its thing is still there.
func ForEach[K comparable](ctx context.Context, interval time.Duration, wake <-chan struct{}, owned func() []K, run func(context.Context, K, <-chan struct{})) {
	var wg sync.WaitGroup
	defer wg.Wait()
	type call struct {
		err    func() error
		cancel context.CancelFunc
		wake   chan struct{}
	}
	running := map[K]call{}
	for woken := false; ctx.Err() == nil; {
		gone := running
		running = map[K]call{}
		for _, key := range owned() {
			if c, ok := gone[key]; ok && c.err() == nil {
				running[key] = c
				delete(gone, key)
				if woken {
					Signal(c.wake)
				}
				continue
			}
			ctx, cancel := context.WithCancel(ctx)
			c := call{ctx.Err, cancel, make(chan struct{}, 1)}
			running[key] = c
			wg.Go(func() {
				defer cancel()
				run(ctx, key, c.wake)
			})
		}
		for _, c := range gone {
			c.cancel()
		}
		select {
		case <-time.After(interval):
			woken = false
		case <-wake:
			woken = true
		case <-ctx.Done():
		}
	}
}
