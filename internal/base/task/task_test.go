package task_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/internal/base/platform/system"
	"writ/internal/base/task"
)

func TestFailedStepsAreRetriedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r, began := task.NewRunner(nil, slog.New(slog.NewTextHandler(&log, nil))), time.Now()
		var outage task.Status
		task.Run(t.Context(), r, task.Task[int]{Name: "t", Step: func(_ context.Context, at int) (int, task.Result, error) {
			if at == 3 && time.Since(began) < 90*time.Second {
				outage = r.Statuses()["t"]
				return at, task.Result{}, errors.New("no leader")
			}
			return at + 1, task.Result{Items: 1, Done: at == 9}, nil
		}})
		if end := r.Statuses()["t"]; end.Items != 10 || end.Failing != 0 || end.Failures < 18 || end.Failures > 25 || outage.Failing < 80*time.Second {
			t.Errorf("during the outage: %+v; at the end: %+v", outage, end)
		}
		if strings.Count(log.String(), "no leader") != 1 {
			t.Errorf("want one warning, got %q", log.String())
		}
	})
}

func TestScansShareTheDiskOnAnIdleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := task.NewRunner(nil, slog.Default())
		ctx, cancel := context.WithTimeout(t.Context(), 1000*time.Second)
		defer cancel()
		var all sync.WaitGroup
		for _, name := range []string{"a", "b", "c"} {
			all.Go(func() {
				task.Run(ctx, r, task.Task[int]{Name: name, Step: func(context.Context, int) (int, task.Result, error) {
					<-time.After(100 * time.Millisecond)
					return 0, task.Result{Items: 1, Read: 100 * time.Millisecond}, nil
				}})
			})
		}
		all.Wait()
		for name, s := range r.Statuses() {
			if s.Items < 95 || s.Items > 110 {
				t.Errorf("task %s has read for %d tenths of a second, want 1 %% of the time", name, s.Items)
			}
		}
	})
}

func TestTasksShareOneBudgetWhileTheNodeIsBusy(t *testing.T) {
	t.Parallel()
	for changesPerSecond, want := range map[float64]float64{100: 2, 5000: 0.03 * float64(system.CPUs())} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			r := task.NewRunner(func() uint64 { return uint64(changesPerSecond * time.Since(began).Seconds()) }, slog.Default())
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
			defer cancel()
			var both sync.WaitGroup
			for range 2 {
				both.Go(func() {
					task.Run(ctx, r, task.Task[int]{Name: "t", Step: func(context.Context, int) (int, task.Result, error) {
						<-time.After(10 * time.Millisecond)
						return 0, task.Result{Items: 1, Cost: 10 * time.Millisecond}, nil
					}})
				})
			}
			both.Wait()
			if cpus, want := float64(r.Statuses()["t"].Items)/10_000, min(want, 2); cpus < 0.8*want || cpus > 1.2*want {
				t.Errorf("at %v changes per second, the tasks used %v CPUs, want %v", changesPerSecond, cpus, want)
			}
		})
	}
}

func TestCommandsFollowTheLoad(t *testing.T) {
	t.Parallel()
	for others, want := range map[float64]float64{0: 1000 / 0.2, 1000: 200, 10_000: 1000} {
		synctest.Test(t, func(t *testing.T) {
			began, sent := time.Now(), 0.0
			r := task.NewRunner(func() uint64 { return uint64(others*time.Since(began).Seconds() + sent) }, slog.Default())
			task.Run(t.Context(), r, task.Task[int]{Name: "t", Step: func(_ context.Context, at int) (int, task.Result, error) {
				<-time.After(100 * time.Millisecond)
				sent += 1000
				return at + 1, task.Result{Commands: 1000, Done: at == 99}, nil
			}})
			if got := sent / time.Since(began).Seconds(); got < 0.8*want || got > 1.2*want {
				t.Errorf("beside %v changes per second, the task sent %v commands per second, want %v", others, got, want)
			}
		})
	}
}

func TestForEachFollowsWhatTheNodeOwns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		owned, wake, events := make(chan []string), make(chan struct{}, 1), make(chan string, 10)
		defer close(owned)
		go task.ForEach(t.Context(), time.Hour, wake, func() []string { return <-owned }, func(ctx context.Context, shard string, wake <-chan struct{}) {
			for events <- "start " + shard; ; events <- "wake " + shard {
				select {
				case <-wake:
				case <-ctx.Done():
					events <- "stop " + shard
					return
				}
			}
		})
		for _, step := range [][2]string{{"a b", "start a, start b"}, {"b c", "start c, stop a, wake b"}} {
			owned <- strings.Fields(step[0])
			synctest.Wait()
			var got []string
			for len(events) > 0 {
				got = append(got, <-events)
			}
			if slices.Sort(got); strings.Join(got, ", ") != step[1] {
				t.Errorf("owning %s: got %q, want %s", step[0], got, step[1])
			}
			task.Signal(wake)
		}
	})
}
