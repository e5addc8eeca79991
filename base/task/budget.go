package task

import (
	"cmp"
	"context"
	"time"

	"writ/base/syncutil"
)

// The budget of a node under full load is the time of one worker: on average, at most one step of background work runs at
// once. A step's time includes its waits for a CPU and for the disk, so the work slows down when either is scarce. Each
// class may use a share of that time. The budget and the shares grow as the load falls.
//
// A budget of disk operations would need an option, because a node cannot know what its volume allows. A share that
// rises with the lag would soon let a million timers for one midnight run unpaced. And the latency of commands is no
// guide, because a node that starts with a backlog does not know its usual one.

const (
	// busyBatches is the number of steps into which a busy node divides a batch. Commands wait behind at most one.
	busyBatches = 16
	// maxWorkers limits the budget of a busy node, so that few steps are ahead of a command at the disk.
	maxWorkers = 2
	// maxCommitStep limits what a step that commits is charged, so that a slow handler or an election stops no other shard.
	maxCommitStep = 50 * time.Millisecond
	// quietAfter is how long after the last step of finite work an idle node has time for endless work.
	quietAfter = 5 * time.Second
	// maxOverdraft limits how long one step, or all that do not queue for the budget, can hold up the others.
	maxOverdraft = 500 * time.Millisecond
	// minLed keeps the pauses short on a node that leads few of its replicas, as after a start.
	minLed = 0.2
	// A job may add commandsShare to the commands of a node under full load, and at least minCommands per second.
	commandsShare = 0.1
	minCommands   = 200
)

// allowance spreads steps over time. It is the theoretical arrival time of the generic cell rate algorithm.
type allowance struct{ paidUntil time.Time }

// after returns when a step that began at the given time is paid for.
func (a *allowance) after(began time.Time, price time.Duration) time.Time {
	return later(a.paidUntil, began).Add(price)
}

// spend charges a step, but forgives what is not paid when its task resumes.
func (a *allowance) spend(began time.Time, price time.Duration, resumes time.Time) {
	a.paidUntil = later(a.paidUntil, earlier(a.after(began, price), resumes))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// Charge records a step of the named task, and returns how long the task must pause. It does not block.
func (r *Runner) Charge(name string, step Result) time.Duration {
	return r.charge(name, step, unlimited)
}

func (r *Runner) charge(name string, step Result, maxPause time.Duration) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	w := r.work(name)
	w.Items += uint64(step.Items + step.Skipped)
	w.Worked += step.Took
	p := step.Class.policy()
	spent := step.Took + step.Cost/r.cpus
	if spent <= 0 {
		return 0
	}
	if p.commits {
		spent = min(spent, maxCommitStep)
	}
	if p.finite() {
		r.quietAt = now.Add(quietAfter)
	}
	payer := r.payer(w, step.Class)
	load := r.load.level(now, step.Class == Due || step.ChangesEntities)
	if load == 0 && p.finite() {
		*payer = allowance{}
		return 0
	}
	began := now.Add(-spent)
	price := time.Duration(float64(spent) / r.share(step, load, now))
	used := min(time.Duration(float64(spent)/workers(1, load)), maxOverdraft)
	resumes := payer.after(began, price)
	turn := later(resumes, r.budget.after(began, used))
	if !p.direct {
		resumes = turn
	}
	resumes = now.Add(min(resumes.Sub(now), maxPause, cmp.Or(p.maxPause, unlimited)))
	if p.commits {
		resumes = w.creation.keepPace(step, now, resumes)
	}
	payer.spend(began, price, resumes)
	limit := resumes
	if p.direct || resumes.Before(turn) {
		limit = now.Add(maxOverdraft)
	}
	r.budget.spend(began, used, limit)
	return max(resumes.Sub(now), 0)
}

// payer returns the allowance that a step draws on: its own, that of its task's name, or that of its class.
func (r *Runner) payer(w *work, class Class) *allowance {
	switch class {
	case Awaited:
		return &allowance{}
	case Bulk, Periodic:
		return &w.allowance
	case Due, Bookkeeping, Scrub, classes:
	}
	return &r.classes[class]
}

// SetLed says how many of its replicas the node leads. Replicated work gets that part of its share, because the node also
// applies the work of the other leaders.
func (r *Runner) SetLed(led, replicas int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.led = max(float64(led)/float64(max(replicas, 1)), minLed)
}

// share returns the fraction of one worker's time that a step's class may use at a level of load.
func (r *Runner) share(step Result, load float64, now time.Time) float64 {
	p := step.Class.policy()
	full := cmp.Or(step.Share, p.full)
	switch {
	case p.commits: // it mostly waits, in many shards at once
		return workers(full, load) * r.led
	case p.finite():
		return 1 - (1-full)*load
	case load == 0 && !now.Before(r.quietAt):
		return p.idle
	}
	return full
}

// workers scales a share of the full load's budget: half the load leaves twice as much.
func workers(full, load float64) float64 { return min(full/load, maxWorkers) }

// Stretch returns the pause after which Awaited work, which has lasted for the given time with its own pauses, has used no
// more than a smaller share. It charges nothing.
func (r *Runner) Stretch(lasted time.Duration, share float64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	load := r.load.level(now, false)
	used := r.share(Result{Class: Awaited}, load, now)
	allowed := r.share(Result{Class: Awaited, Share: share}, load, now)
	return time.Duration(float64(lasted) * max(used/allowed-1, 0))
}

// Yield records a step of the named task, and pauses for it. It returns ctx.Err().
func (r *Runner) Yield(ctx context.Context, name string, step Result) error {
	return r.wait(ctx, step.Class, r.Charge(name, step))
}

// Account is like Yield, for a step that a request drives. It waits for at most a second, so that no call times out.
func (r *Runner) Account(ctx context.Context, name string, step Result) error {
	return r.wait(ctx, step.Class, r.charge(name, step, maxCallPause))
}

// wait pauses, but lets finite work continue when the clients have gone.
func (r *Runner) wait(ctx context.Context, class Class, d time.Duration) error {
	for ; d > 0 && syncutil.Sleep(ctx, min(d, time.Second)); d -= time.Second {
		if class.policy().finite() && !r.Busy() {
			break
		}
	}
	return ctx.Err()
}

// Pacer returns a function for long work to call between its steps. It accounts for the time since its last call.
func (r *Runner) Pacer(ctx context.Context, name string, step Result) func() error {
	resumed := time.Now()
	return func() error {
		took := time.Since(resumed)
		if took < time.Millisecond { // timers are too coarse for a shorter pause
			return ctx.Err()
		}
		step.Took = took
		err := r.Account(ctx, name, step)
		resumed = time.Now()
		return err
	}
}

// Scan runs one short read of a long search that is too urgent to pause. On a busy node, such reads take turns on half of
// the CPUs. Otherwise, one search in each shard would leave none for commands.
func (r *Runner) Scan(read func()) {
	if r.Busy() {
		r.scans <- struct{}{}
		defer func() { <-r.scans }()
	}
	read()
}

// Batch returns the number of items for the named task's next step, which is the given maximum on an idle node.
func (r *Runner) Batch(name string, most int) int {
	if !r.Busy() {
		return most
	}
	return r.SmallBatch(name, most)
}

// SmallBatch returns the batch of a busy node. Bookkeeping always uses it: behind large steps in all shards, returning
// clients would get too few calls through to make the node busy.
func (r *Runner) SmallBatch(name string, most int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(max(1, most/busyBatches, r.work(name).creation.perStep(time.Now())), most)
}

// yieldCommands pauses a job that has sent commands in the given time. It leaves clients the fraction of the time that
// their load calls for. The job's commands count as load too, so it measures again while it waits.
func (r *Runner) yieldCommands(ctx context.Context, sent int, took time.Duration) {
	for owed := float64(sent); owed > 0 && ctx.Err() == nil; {
		commands := r.commandsPerSecond()
		if commands == 0 {
			return
		}
		perSecond := max(commandsShare*commands, minCommands)
		if commands < fullCalls {
			perSecond = max(perSecond, float64(sent)/took.Seconds()*(fullCalls/commands-1))
		}
		syncutil.Sleep(ctx, min(time.Duration(owed/perSecond*float64(time.Second)), measureEvery))
		owed -= perSecond * measureEvery.Seconds()
	}
}

// Worked returns the total time of all steps since the node started.
func (r *Runner) Worked() (total time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.works {
		total += w.Worked
	}
	return total
}
