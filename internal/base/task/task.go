// Package task runs a node's background work, such as index builds, purges and batch jobs (decision 0064).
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
	"maps"
	"math"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/internal/base/platform/pace"
	"writ/internal/base/platform/system"
	"writ/internal/base/shardmap"
	"writ/internal/base/util/pause"
)

const (
	// share is the fraction of a busy node's CPU time that all background work together may use.
	share = 0.03
	// readThrottle limits the scans of all tasks together, also on an idle node. Between two steps, they pause for this
	// multiple of the time that a step has spent reading. A slow or busy disk therefore gets fewer reads.
	readThrottle = 32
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
	// Items is the number of entities, lanes or shards that the step has handled.
	Items int
	// Cost is the CPU time that the step has caused, which may be an estimate.
	Cost time.Duration
	// Read is the time that the step has spent in a scan that is not urgent, including its waits for the disk.
	Read time.Duration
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
}

// Runner holds what the tasks of a node share. It is safe for concurrent use.
type Runner struct {
	pacer *pace.Pacer
	log   *slog.Logger

	mu      sync.Mutex
	totals  map[string]Status
	failing map[*failure]bool
	// nextRead is when the pauses end that the tasks owe for their scans.
	nextRead time.Time
}

// failure is a series of failed steps of one task.
type failure struct {
	name                  string
	since, latest, warned time.Time
}

// NewRunner returns a runner. The function must return the total number of changes that the node has applied,
// from whose growth the runner tells whether the node is busy. If it is nil, the node is never busy.
func NewRunner(changes func() uint64, log *slog.Logger) *Runner {
	if changes == nil {
		changes = func() uint64 { return 0 }
	}
	return &Runner{pacer: pace.New(share*float64(system.CPUs()), changes), log: log, totals: map[string]Status{}, failing: map[*failure]bool{}}
}

// Run makes the steps of a task until it is done or the context ends.
func Run[P any](ctx context.Context, r *Runner, t Task[P]) {
	var position P
	retry := backoff.ExponentialBackOff{InitialInterval: firstRetry, Multiplier: 2, MaxInterval: maxRetry}
	failed := &failure{name: t.Name}
	r.record(failed, 0, nil) // show the task in the metrics
	defer r.record(failed, 0, nil)
	for ctx.Err() == nil {
		next, result, err := t.Step(ctx, position)
		position = next
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			retry.Reset()
		} else {
			result.Rest = max(result.Rest, retry.NextBackOff())
		}
		if shardmap.IsSealed(err) { // not a failure, because the work continues in the shard's children
			err = nil
		}
		if r.record(failed, result.Items, err) {
			r.log.Warn("background work keeps failing", slog.String("task", t.Name), t.Subject, slog.Any("error", err))
		}
		if result.Done || r.pacer.Yield(ctx, result.Cost) != nil || r.pacer.YieldChanges(ctx, result.Commands) != nil {
			return
		}
		r.yieldDisk(ctx, result.Read)
		t.rest(ctx, result.Rest)
	}
}

// yieldDisk waits for the pause that follows a scan's step, behind those of the other tasks.
func (r *Runner) yieldDisk(ctx context.Context, read time.Duration) {
	if read <= 0 {
		return
	}
	r.mu.Lock()
	wait := max(time.Until(r.nextRead), 0) + readThrottle*read
	r.nextRead = time.Now().Add(wait)
	r.mu.Unlock()
	pause.For(ctx, wait)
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
		pause.For(ctx, min(d, t.MinRest))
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

// Account records part of a long step, or a step that a request drives, and yields to clients. It waits for at
// most a second, so that no call times out.
func (r *Runner) Account(ctx context.Context, name string, step Result) error {
	r.record(&failure{name: name}, step.Items, nil)
	return r.pacer.Throttle(ctx, step.Cost)
}

// record counts a step, and reports whether it is time to warn that its task keeps failing.
func (r *Runner) record(f *failure, items int, err error) (warn bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	total := r.totals[f.name]
	total.Items += uint64(items)
	if err == nil {
		delete(r.failing, f)
		r.totals[f.name] = total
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
	r.totals[f.name], f.latest = total, now
	return warn
}

// Statuses returns the status of the tasks that have run on this node, by name.
func (r *Runner) Statuses() map[string]Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := maps.Clone(r.totals)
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
