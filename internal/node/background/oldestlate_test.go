package background

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

type laneOf []*recordv1.Row

func (l laneOf) Rows(_, _ model.Ref, _ uint64, _, _ int) ([]*recordv1.Row, error) { return l, nil }

func TestDeliveredEventDoesNotBecomeLate(t *testing.T) {
	now := time.Now()
	search := oldestSearch{began: now.Add(-time.Minute)}
	young, old := search.began.UnixNano(), now.Add(-time.Hour).UnixNano()
	for name, c := range map[string]struct {
		accepted int64
		lane     laneOf
		want     bool
	}{
		"delivered":             {young, nil, true},
		"followed by another":   {young, laneOf{{AcceptedAt: now.UnixNano()}}, true},
		"still waiting":         {young, laneOf{{AcceptedAt: young}}, false},
		"the head of a backlog": {old, nil, false},
	} {
		if got := search.onlySeemsLate(c.lane, persistence.WaitingEvent{AcceptedAt: c.accepted}, now); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// changingOutbox has one event, or none if that is the zero value.
type changingOutbox persistence.WaitingEvent

func (changingOutbox) Meta() *recordv1.ShardMeta {
	return &recordv1.ShardMeta{Counters: &recordv1.Counters{RowsPending: 1}}
}

func (o changingOutbox) OldestEvent(_ context.Context, ignore func(persistence.WaitingEvent) bool) (persistence.WaitingEvent, error) {
	if event := persistence.WaitingEvent(o); event.AcceptedAt != 0 && !ignore(event) {
		return event, nil
	}
	return persistence.WaitingEvent{}, nil
}

func TestInheritedAgeIsNotADelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		search := oldestSearch{tasks: task.NewRunner(nil)}
		ignore := func(shard uint32, e persistence.WaitingEvent) bool { return search.justArrived(shard, e, time.Now()) }
		old := changingOutbox{AcceptedAt: time.Now().Add(-time.Hour).UnixNano()}
		other := old
		other.Source.ID = "other"
		for _, step := range []struct {
			name  string
			event changingOutbox
			found bool
		}{
			{"a new leader's backlog", old, true},
			{"empty", changingOutbox{}, false},
			{"an answer", old, false},
			{"an answer in another lane", other, false},
			{"the next answer in the first lane", old, false},
			{"it waits", old, false},
			{"it is late", old, true},
			{"the backlog goes on in another lane", other, true},
		} {
			<-time.After(lateAfter / 2)
			got := search.run(t.Context(), map[uint32]outbox{0: step.event}, ignore)[0]
			if (got.AcceptedAt != 0) != step.found {
				t.Errorf("%s: got %v", step.name, got)
			}
		}
	})
}
