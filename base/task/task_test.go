package task_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/task"
)

func TestFailedStepsAreRetriedAndReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r, began := task.NewRunner(slog.New(slog.NewTextHandler(&log, nil))), time.Now()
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
