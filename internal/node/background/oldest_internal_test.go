package background

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/task"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// slowOutbox takes a fixed virtual time to search.
type slowOutbox struct {
	pending  uint64
	cost     time.Duration
	searches int
	hashes   []uint64 // nil for a shard that keeps changing
}

func (o *slowOutbox) Meta() *recordv1.ShardMeta {
	return &recordv1.ShardMeta{Hashes: o.hashes, Counters: &recordv1.Counters{RowsPending: o.pending}}
}

func (o *slowOutbox) OldestEvent(_ context.Context, ignore func(persistence.WaitingEvent) bool) (persistence.WaitingEvent, error) {
	o.searches++
	if o.hashes != nil && ignore(persistence.WaitingEvent{}) {
		return persistence.WaitingEvent{}, nil
	}
	<-time.After(o.cost)
	return persistence.WaitingEvent{AcceptedAt: 7}, nil
}

func TestSearchForTheOldestEventIsPacedByItsCost(t *testing.T) {
	t.Parallel()
	for cost, period := range map[time.Duration]time.Duration{
		0: watchEvery, 590 * time.Millisecond: 20 * time.Second, 2 * time.Minute: 3 * time.Minute,
	} {
		synctest.Test(t, func(t *testing.T) {
			search, store := &oldestSearch{tasks: task.NewRunner(nil)}, &slowOutbox{pending: 1, cost: cost}
			for end := time.Now().Add(10 * period); time.Now().Before(end); <-time.After(watchEvery) {
				if at := search.run(t.Context(), map[uint32]outbox{1: store}, nil)[1]; at.AcceptedAt != 7 {
					t.Fatalf("the oldest event is from %v", at)
				}
			}
			if store.searches != 10 {
				t.Errorf("a search that takes %v has run %d times in %v", cost, store.searches, 10*period)
			}
		})
	}
}

func TestUnchangedOutboxIsSearchedOnce(t *testing.T) {
	t.Parallel()
	for postponed, want := range map[bool]int{false: 2, true: 10} {
		search, store := &oldestSearch{tasks: task.NewRunner(nil)}, &slowOutbox{pending: 1}
		synctest.Test(t, func(t *testing.T) {
			for i := range uint64(10) {
				store.hashes = []uint64{i / 5}
				search.run(t.Context(), map[uint32]outbox{1: store}, func(uint32, persistence.WaitingEvent) bool { return postponed })
			}
		})
		if store.searches != want {
			t.Errorf("with a postponed event %v: %d searches, want %d", postponed, store.searches, want)
		}
	}
}

func TestPausedSearchNoticesDrainedAndNewShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		search, drained := &oldestSearch{tasks: task.NewRunner(nil)}, &slowOutbox{pending: 1, cost: time.Second}
		search.run(t.Context(), map[uint32]outbox{1: drained, 2: drained}, nil)
		drained.pending = 0
		got := search.run(t.Context(), map[uint32]outbox{1: drained, 3: &slowOutbox{pending: 1}}, nil)
		if len(got) != 2 || got[1].AcceptedAt != 0 || got[3].AcceptedAt != 7 {
			t.Errorf("the oldest events are %v", got)
		}
	})
}
