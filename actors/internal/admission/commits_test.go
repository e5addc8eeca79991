package admission

import (
	"math/rand/v2"
	"testing"
	"time"
)

// The window is wide after a light load. If it narrowed in steps, the first seconds of an overload would answer nothing.
func TestWindowFitsASlowDiskAfterOnePeriod(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		bytesPerSecond := 2*minWindow*int64(time.Second/commitTarget) + random.Int64N(20<<20)
		timeFor := func(bytes int64) time.Duration { return time.Duration(bytes * int64(time.Second) / bytesPerSecond) }
		inFlight := (2 + random.Int64N(8)) * bytesPerSecond

		var w commitWindow
		w.size.Store(open)
		commits := 1 + random.Int64N(100)
		w.commits.Store(commits)
		w.slow.Store(commits)
		w.took.Store(commits * int64(timeFor(inFlight)))
		w.endPeriod(time.Now(), false, inFlight, 2*inFlight)

		if took := timeFor(w.size.Load()); took > commitTarget || took < commitTarget/2 {
			t.Errorf("seed %d: the window's commits take %s, want about %s", seed, took, commitTarget)
		}
	}
}
