package task_test

import (
	"context"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/base/task"
)

const (
	step    = 10 * time.Millisecond
	runTime = 200 * time.Second
)

// node is a runner beside clients, in virtual time.
type node struct {
	*task.Runner
	workers []func(context.Context)
}

func newNode(callsPerSecond uint64) *node {
	n := &node{Runner: task.NewRunner(nil)}
	n.every(100*time.Millisecond, func() { n.CountCalls(callsPerSecond / 10) })
	return n
}

func (n *node) every(interval time.Duration, do func()) {
	n.workers = append(n.workers, func(ctx context.Context) {
		for syncutil.Sleep(ctx, interval) {
			do()
		}
	})
}

// add adds tasks that always have work.
func (n *node) add(tasks int, name string, class task.Class, took time.Duration) {
	for range tasks {
		n.workers = append(n.workers, func(ctx context.Context) {
			task.Run(ctx, n.Runner, task.Task[int]{Name: name, Step: func(ctx context.Context, _ int) (int, task.Result, error) {
				items := n.Batch(name, 256)
				syncutil.Sleep(ctx, took)
				return 0, task.Result{Class: class, Items: items, Took: took}, nil
			}})
		})
	}
}

func (n *node) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, runTime)
	defer cancel()
	var all sync.WaitGroup
	for _, work := range n.workers {
		all.Go(func() { work(ctx) })
	}
	all.Wait()
}

func (n *node) share(name string) float64 {
	return n.Statuses()[name].Worked.Seconds() / runTime.Seconds()
}

func (n *node) perSecond(name string) float64 {
	return float64(n.Statuses()[name].Items) / runTime.Seconds()
}

func about(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > 0.15*want {
		t.Errorf("%s: got %.3f, want %.3f", what, got, want)
	}
}

func TestTasksOfAClassHaveOneShare(t *testing.T) {
	t.Parallel()
	const tasks = 3
	for name, tt := range map[string]struct {
		class task.Class
		calls uint64
		want  float64
	}{
		"cleanup on an idle node":     {task.Bookkeeping, 10, tasks},
		"cleanup under light load":    {task.Bookkeeping, 100, 0.75},
		"cleanup under full load":     {task.Bookkeeping, 5000, 0.15},
		"timers beside a trickle":     {task.Due, 30, 2},
		"timers under half the load":  {task.Due, 250, 0.9},
		"scans on an idle node":       {task.Periodic, 0, 0.03},
		"scrubs on an idle node":      {task.Scrub, 0, 0.5},
		"bulk work under light load":  {task.Bulk, 100, 0.8},
		"bulk work under full load":   {task.Bulk, 5000, 0.03},
		"repairs, which do not queue": {task.Awaited, 5000, tasks / 3.},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(tt.calls)
			n.add(tasks, name, tt.class, step)
			n.run(t.Context())
			about(t, name, n.share(name), tt.want)
		})
	}
}

func TestSlowingClientsRaisesNoShare(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		waitingAtPeak, waitingLater int64
		want                        float64
	}{
		"all still wait": {4, 4, 0.45},
		"most have left": {4, 1, 2},
		"all have left":  {4, 0, 3},
		"a slow client after another leader's peak": {0, 1, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(10)
			n.AddWaiting(tt.waitingAtPeak)
			n.CountCalls(100)
			time.AfterFunc(time.Second, func() { n.AddWaiting(tt.waitingLater - tt.waitingAtPeak) })
			n.add(3, name, task.Due, step)
			n.run(t.Context())
			about(t, name, n.share(name), tt.want)
		})
	}
}

func TestAllClassesHaveOneBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(1000)
		n.add(8, "timers", task.Due, step)
		n.add(8, "lanes", task.Bookkeeping, step)
		n.add(1, "audit", task.Awaited, step)
		n.add(1, "repair", task.Awaited, step)
		n.run(t.Context())
		about(t, "all work", n.Worked().Seconds()/runTime.Seconds(), 1)
		about(t, "the repair", n.share("repair"), 1./3)
		about(t, "cleanup", n.share("lanes"), 0.15)
	})
}

func TestLeadersDivideTheShareOfRemovals(t *testing.T) {
	t.Parallel()
	for calls, want := range map[uint64]float64{0: 1, 1000: 0.15} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(calls)
			n.SetLed(4, 12)
			n.add(1, "timers", task.Due, step)
			n.run(t.Context())
			about(t, "timers", n.share("timers"), want)
		})
	}
}

func TestScrubYieldsToOtherWorkOnAnIdleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(0)
		n.add(1, "scrub", task.Scrub, step)
		n.add(1, "audit", task.Awaited, step)
		n.run(t.Context())
		about(t, "the scrub", n.share("scrub"), 0.06)
		about(t, "the audit", n.share("audit"), 1)
	})
}

func TestCleanupKeepsPaceWithCreationAtFullLoad(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 8, 128} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(50_000)
			n.every(time.Second, func() { n.Created("lanes", 4000) })
			n.add(shards, "lanes", task.Bookkeeping, 4*step)
			n.add(8, "timers", task.Due, step)
			n.run(t.Context())
			about(t, "removals per second", n.perSecond("lanes"), 5000)
			if n.share("timers") < 0.1 {
				t.Errorf("beside the cleanup of %d shards, timers got %.2f of the time", shards, n.share("timers"))
			}
		})
	}
}

func TestSkippedItemsHardlyDelayCleanup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(50_000)
		n.every(time.Second, func() { n.Created("lanes", 2000) })
		n.every(5*step, func() {
			_ = n.Yield(t.Context(), "lanes", task.Result{Class: task.Bookkeeping, Skipped: 8000, Took: 5 * step})
		})
		n.run(t.Context())
		about(t, "the sweep's share", n.share("lanes"), 1)
	})
}

func TestStepsWithoutItemsKeepTheirShare(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(1000)
		n.every(time.Second, func() { n.Created("purge", 10) })
		n.every(step, func() { _ = n.Yield(t.Context(), "purge", task.Result{Class: task.Due, Took: step}) })
		n.run(t.Context())
		about(t, "their share", n.share("purge"), 0.45)
	})
}

func TestChangesAddToTheLoadOfABusyNode(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		class task.Class
		calls uint64
		want  float64
	}{
		"bulk work beside sagas":    {task.Bulk, 100, 0.03},
		"bulk work on an idle node": {task.Bulk, 0, 1},
		"timers, which make them":   {task.Due, 100, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(tt.calls)
			n.every(step, func() { n.CountChanges(10) })
			n.add(1, name, tt.class, step)
			n.run(t.Context())
			about(t, name, n.share(name), tt.want)
		})
	}
}

func TestLongStepOfABackupStopsNoTimers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := task.NewRunner(nil)
		r.CountCalls(1000)
		<-time.After(time.Second)
		timers := task.Result{Class: task.Due, Items: 1, Took: step}
		r.Charge("timers", timers)
		r.Charge("backup", task.Result{Class: task.Bulk, Share: 0.1, Took: 10 * time.Second})
		if owed := r.Charge("timers", timers); owed > time.Second {
			t.Errorf("the timers pause for %v", owed)
		}
	})
}

func TestSlowShardDoesNotHoldUpOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newNode(1000)
		n.add(1, "slow", task.Bookkeeping, 10*time.Second)
		n.add(1, "healthy", task.Bookkeeping, step)
		n.run(t.Context())
		about(t, "the healthy shard", n.share("healthy"), 0.15)
	})
}

func TestPauseEndsWhenTheClientsHaveGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := task.NewRunner(nil)
		r.CountCalls(1000)
		<-time.After(time.Second)
		about(t, "a backup's pause", r.Charge("backup", task.Result{Class: task.Bulk, Share: 0.1, Took: time.Second}).Seconds(), 9)
		about(t, "its pause with --share 100", r.Charge("other backup", task.Result{Class: task.Bulk, Share: 1, Took: time.Second}).Seconds(), 0)
		build := task.Result{Cost: 3 * time.Second * time.Duration(system.CPUs())}
		about(t, "the pause after 3 s of all CPUs", r.Charge("indexes", build).Seconds(), 97)
		began := time.Now()
		if err := r.Yield(t.Context(), "indexes", build); err != nil || time.Since(began) != time.Second {
			t.Errorf("it paused for %v: %v", time.Since(began), err)
		}
	})
}

func TestCommandsFollowTheLoad(t *testing.T) {
	t.Parallel()
	type load struct{ commands, reads uint64 }
	for others, want := range map[load]float64{
		{}: 5000, {commands: 400}: 1700, {commands: 1000}: 200, {commands: 10_000}: 1000, {reads: 800}: 4600, {reads: 10_000}: 200,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNode(others.commands)
			n.every(100*time.Millisecond, func() { n.CountReads(others.reads / 10) })
			n.workers = append(n.workers, func(ctx context.Context) {
				syncutil.Sleep(ctx, step) // between the clients' calls
				task.Run(ctx, n.Runner, task.Task[int]{Name: "job", Step: func(context.Context, int) (int, task.Result, error) {
					<-time.After(100 * time.Millisecond)
					n.CountCalls(1000)
					return 0, task.Result{Items: 1000, Commands: 1000}, nil
				}})
			})
			n.run(t.Context())
			about(t, "the job's commands per second", n.perSecond("job"), want)
		})
	}
}

func TestOnlyALagThatKeepsGrowingFallsBehind(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		lag  func(elapsed time.Duration) time.Duration
		want bool
	}{
		"waves of 20 minutes":  {func(d time.Duration) time.Duration { return d % (20 * time.Minute) }, false},
		"catching up":          {func(d time.Duration) time.Duration { return 24*time.Hour - d }, false},
		"constant":             {func(time.Duration) time.Duration { return time.Hour }, false},
		"stuck":                {func(d time.Duration) time.Duration { return d }, true},
		"losing ground slowly": {func(d time.Duration) time.Duration { return d/10 + d%time.Minute }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := task.NewRunner(nil)
			listed := false
			for began := time.Now(); time.Since(began) < time.Hour; <-time.After(5 * time.Second) {
				r.ReportLag("lanes", 1, tt.lag(time.Since(began)))
				r.ReportLag("lanes", 2, 0)
				now := r.Statuses()["lanes"].FallsBehind
				if listed && !now {
					t.Fatalf("%s: the verdict flaps", name)
				}
				listed = now
			}
			r.ReportLag("lanes", 1, 0)
			if end := r.Statuses()["lanes"]; listed != tt.want || end.Lag != 0 || end.FallsBehind {
				t.Errorf("%s: listed: %v; after it has caught up: %+v", name, listed, end)
			}
		})
	}
}
