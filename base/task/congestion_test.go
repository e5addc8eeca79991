package task

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// Overlapping signs of congestion count once, and the time between two congestions does not count.
func TestCongestedTimeIsCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, observed := NewRunner(slog.New(slog.DiscardHandler)), time.Duration(0)
		for ms := range 1000 {
			if ms%10 == 0 && (ms < 200 || ms == 600) {
				r.NoteCongestion()
			}
			if r.Congested() {
				observed += time.Millisecond
			}
			<-time.After(time.Millisecond)
		}
		if want := 190*time.Millisecond + 2*congestionHold; observed != want || r.CongestedFor() != want {
			t.Errorf("the node was congested for %v and has counted %v, want %v", observed, r.CongestedFor(), want)
		}
	})
}
