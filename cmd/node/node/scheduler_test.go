package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"writ/actors/apps/journal"
	"writ/actors/entity"
	"writ/base/problem"
	"writ/base/task"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// Commands make the leader and its followers busy. The trimming of their journals does not.
func TestOnlyClientsMakeANodeBusy(t *testing.T) { virtual.Test(t, testOnlyClientsMakeANodeBusy) }

func testOnlyClientsMakeANodeBusy(t *testing.T) {
	const entities = 300
	c := newSecuredCluster(t, 3, func(cfg *node.Config) {
		cfg.Shards = 2
		k := entity.NewKind[*testingv1.Sum]("diary")
		entries := entity.NewJournal[*testingv1.Touch](entity.Name[*testingv1.Sum]("diary"), "entries")
		entries.Keep(k, entity.RetainFor(20*time.Second))
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, m *testingv1.Touch) (*testingv1.Sum, error) {
			entries.Append(c, m)
			c.SetTimer("later", entity.Timer{After: 15 * time.Second, Command: &testingv1.Told{}})
			return s, nil
		})
		entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Told) (*testingv1.Sum, error) { return s, nil })
		cfg.Kinds = append(cfg.Kinds, k)
	})
	c.settle()
	wantBusy := func(want bool) (trimmed uint64) {
		t.Helper()
		for name, n := range c.nodes {
			if n.Tasks().Busy() != want {
				t.Fatalf("%s is busy: %v", name, !want)
			}
			trimmed += n.Tasks().Statuses()[journal.RetentionTask].Items
		}
		return trimmed
	}
	client := c.client()
	for i := range entities {
		<-time.After(10 * time.Millisecond)
		noError(t, second(client.Submit(t.Context(), "diary", fmt.Sprint(i), "k", &testingv1.Touch{}, clientOptions())))
	}
	wantBusy(true)
	<-time.After(5 * time.Second)
	for began := time.Now(); wantBusy(false) < entities; <-time.After(200 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			t.Fatalf("%d journals were trimmed", wantBusy(false))
		}
	}
	eventually(t, func(context.Context) (bool, error) {
		if lag := c.sumMetric("writ_cleanup_lag_seconds"); lag > 0 {
			return false, fmt.Errorf("the lag is %v s", lag)
		}
		return true, nil
	})
	c.nodes["n1"].Tasks().ReportLag("other", 0, time.Minute)
	if lag := c.sumMetric("writ_cleanup_lag_seconds"); lag != 60 {
		t.Errorf("a lag of a minute is exported as %v", lag)
	}
}

func TestOnlyCleanupThatFallsBehindIsAProblem(t *testing.T) {
	t.Parallel()
	for _, fallsBehind := range []bool{false, true} {
		list := node.TaskProblems("n1", map[string]task.Status{"timers": {Cleans: true, Lag: time.Hour, FallsBehind: fallsBehind}})
		if problem.Has(list, problem.CleanupBehind) != fallsBehind {
			t.Errorf("falling behind: %v; the problems are %v", fallsBehind, list)
		}
	}
}
