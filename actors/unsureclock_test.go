package actors_test

import (
	"testing"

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
