package actors_test

import (
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// A node that only guesses the time would give a timer the wrong due time. It still decides other commands.
func TestUnsureClockSetsNoTimer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldConfig{kinds: deskKinds(), change: func(c *actors.Config) { c.ClockUnsure = func() bool { return true } }})
	_, err := w.submit(asking("timer", "schedule"))
	wantReason(t, err, entity.NotExecuted)
	for _, action := range []string{"all", "all-then-reject"} {
		if _, err := w.submit(asking(action, action)); err != nil {
			t.Fatal(err)
		}
	}
	if executed, rejected := w.metrics.get("executed"), w.metrics.get("rejected"); executed != 1 || rejected != 1 {
		t.Errorf("the metrics count %d executed and %d rejected commands, want one of each", executed, rejected)
	}
}

// The handler has got the guessed time, even if the node learns the true one before the commit.
func TestClockConfirmedDuringAHandlerSetsNoTimer(t *testing.T) {
	t.Parallel()
	var confirmed atomic.Bool
	alarm := entity.Name[*num]("desk").Kind()
	entity.Handle(alarm, func(c *entity.Context, s *num, _ *text) (*num, error) {
		confirmed.Store(true)
		c.SetTimer("t", entity.Timer{After: time.Hour, Command: &text{}})
		return s, nil
	})
	w := newWorld(t, worldConfig{kinds: []entity.Definer{alarm}, change: func(c *actors.Config) {
		c.ClockUnsure = func() bool { return !confirmed.Load() }
	}})
	_, err := w.submit(asking("k", ""))
	wantReason(t, err, entity.NotExecuted)
	if _, err := w.submit(asking("k", "")); err != nil {
		t.Errorf("the retry: %v", err)
	}
}

func TestUnsureClockDatesNoCancelOrSchedule(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var confirmed, fired atomic.Bool
		k := kind("counter", hooks{command: func(*entity.Context, *num, string) error { fired.Store(true); return nil }})
		entity.Singleton(k, "x", "job", entity.Timer{CatchUp: entity.CatchUpOnce, Every: time.Minute, Command: &text{}}, "t")
		w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
			c.ClockUnsure = func() bool { return !confirmed.Load() }
		}})
		cancel := &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: "counter", Id: "x"}, IdempotencyKey: "k", CommandType: "google.protobuf.Int64Value"}
		_, err := w.rt.Forward(t.Context(), &nodev1.ForwardRequest{Tenant: "t", Call: &nodev1.ForwardRequest_Cancel{Cancel: cancel}})
		wantReason(t, err, entity.NotExecuted)
		<-time.After(5 * time.Minute)
		if timer, err := w.stores[0].Timer(ref("counter", "x"), entity.SchedulePrefix+"job"); timer != nil || err != nil {
			t.Errorf("the schedule is stored as %v, %v", timer, err)
		}
		confirmed.Store(true)
		<-time.After(5 * time.Minute)
		if !fired.Load() {
			t.Error("the schedule does not fire once the time is confirmed")
		}
	})
}
