package admission

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/fair"
)

const (
	// commitTarget is the time within which the window tries to keep a third of the commits.
	commitTarget = fair.TargetDelay * 3 / 5
	// minWindow is the smallest window, in bytes of reserved memory. It has room for hundreds of small commands.
	minWindow = 1 << 20
	// open is the size of a window that limits nothing.
	open = math.MaxInt64 / 4
)

// commitWindow limits the work in progress of each pool while commits are slow, so that the excess waits where it can
// take turns and be refused, instead of in the Raft log's queue. It narrows only if most commits are slow. One
// slow shard therefore has no effect, but a disk, a network or CPUs that all shards wait for do.
type commitWindow struct {
	size    atomic.Int64
	latency atomic.Int64 // the average of the last period
	// These describe the current period: its commits, those above the target, their total time, and its end in Unix
	// nanoseconds.
	commits, slow, took, ends atomic.Int64
	// base is the time that a commit takes however little is in flight, such as the round trip to a distant replica.
	base atomic.Int64

	mu sync.Mutex // held while a period ends
}

func (w *commitWindow) target() time.Duration {
	return max(commitTarget, time.Duration(w.base.Load())*3/2)
}

// Committed records how long a commit has taken, from its proposal to its result.
func (m *Memory) Committed(now time.Time, took time.Duration) {
	w := &m.window
	w.commits.Add(1)
	w.took.Add(int64(took))
	if took > w.target() {
		w.slow.Add(1)
	}
	ends := w.ends.Load()
	if now.UnixNano() < ends || !w.mu.TryLock() {
		return
	}
	var inFlight int64
	for i := range m.pools {
		inFlight = max(inFlight, m.pools[i].used.Load()-m.pools[i].lent.Load())
	}
	grown := w.endPeriod(now, now.UnixNano()-ends >= int64(fair.Calm), inFlight, m.limit()/poolCount)
	w.mu.Unlock()
	for i := 0; grown && i < poolCount; i++ {
		m.pools[i].grant()
	}
}

// endPeriod resizes the window, and reports whether it has grown. quiet says that there has been no commit for a
// while, and limit is the memory of a pool. The caller holds mu.
func (w *commitWindow) endPeriod(now time.Time, quiet bool, inFlight, limit int64) (grown bool) {
	commits, slow := max(1, w.commits.Swap(0)), w.slow.Swap(0)
	before, latency := w.size.Load(), time.Duration(w.took.Swap(0)/commits)
	if int64(latency) < w.base.Load() || before == minWindow {
		w.base.Store(int64(min(latency, fair.TargetDelay)))
	}
	size, target := before, w.target()
	switch {
	case 3*slow > 2*commits && latency > target:
		// Narrow in one step. A period lasts as long as a commit, so halving would keep all commits late for many seconds.
		size = max(minWindow, int64(float64(min(size, inFlight))*float64(target)/float64(latency)))
	case quiet, size >= limit:
		size = open
	case latency < target/4:
		size *= 2
	case 3*slow < commits:
		size += size / 8
	}
	w.size.Store(min(size, open))
	w.latency.Store(int64(latency))
	w.ends.Store(now.Add(min(max(commitTarget, latency), fair.Calm)).UnixNano())
	return size > before
}

// CommitsAreSlow reports whether the node has limited its work in progress because of slow commits.
func (m *Memory) CommitsAreSlow() bool { return m.window.size.Load() < open }
