package actors_test

import (
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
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
