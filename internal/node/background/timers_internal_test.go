package background

import (
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/account"
	"writ/actors/apps/saga"
	"writ/base/model"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// countedTimers is a shard with some timers, which counts how often they are read.
type countedTimers struct {
	hash   uint64
	timers map[string]*recordv1.Timer
	scans  int
}

func (c *countedTimers) Meta() *recordv1.ShardMeta {
	return &recordv1.ShardMeta{Hashes: []uint64{c.hash}}
}

func (c *countedTimers) Lane(_, _ model.Ref) (*recordv1.Lane, error) { return &recordv1.Lane{}, nil }

func (c *countedTimers) TimersWhere(_ model.Ref, _ string, _ int, _ func(record.TimerRole) bool, yield func(string, model.Ref, string, *recordv1.Timer)) (string, error) {
	c.scans++
	for name, timer := range c.timers {
		yield(name, model.Ref{Kind: "account", ID: "a"}, name, timer)
	}
	return "", nil
}

func TestTimersOfAnIdleShardAreReadOnlyWhenTheirStateCanChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kinds, err := model.NewRegistry(account.Kinds()...)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		in := func(d time.Duration) int64 { return began.Add(d).UnixNano() }
		store := &countedTimers{timers: map[string]*recordv1.Timer{
			"parked": {Due: in(-time.Hour)},
			"later":  {Due: in(2 * time.Hour), Next: in(2 * time.Hour)},
			model.OpenSagaPrefix + "s": {Due: in(24 * time.Hour), Next: in(24 * time.Hour), Saga: &recordv1.Saga{
				State: recordv1.Saga_RUNNING, Deadline: in(4 * time.Hour), Steps: []*recordv1.SagaStep{{At: in(0)}},
			}},
		}}
		scan := &timerScan{}
		until := func(d time.Duration) (scans int) {
			t.Helper()
			for store.scans = 0; time.Since(began) < d; <-time.After(watchEvery) {
				if err := scan.advance(store, kinds, nil, time.Now(), timerScanBudget); err != nil {
					t.Fatal(err)
				}
			}
			return store.scans
		}
		running := SagaGroup{"account", saga.Running}
		if scans, got := until(time.Hour), scan.counts(); scans != 1 || got.ByProblem[actors.TimerParked] != 1 || got.Sagas[running].Oldest != time.Hour-watchEvery {
			t.Errorf("after %d scans in the first hour: %+v", scans, got)
		}
		store.hash++
		if scans := until(2 * time.Hour); scans != 1 {
			t.Errorf("%d scans after a commit", scans)
		}
		if scans, got := until(3*time.Hour), scan.counts(); scans > 70 || got.ByProblem[actors.TimerLate] != 1 {
			t.Errorf("after %d scans around the time when a timer was due: %+v", scans, got)
		}
		if scans, got := until(5*time.Hour), scan.counts(); scans > 2 || got.Sagas[running].Overdue != 1 {
			t.Errorf("after %d scans around the saga's deadline: %+v", scans, got)
		}
	})
}
