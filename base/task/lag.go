package task

import "time"

// Cleanup keeps falling behind if its smallest lag has grown in each of the last trendPeriods periods. That is longer
// than a large wave takes, whose lag also grows until it ends.
const (
	trendPeriod  = 5 * time.Minute
	trendPeriods = 5
)

// backlog tracks how far a kind of cleanup is behind.
type backlog struct {
	// due holds, for each shard that is behind, when its oldest item was due. The lag of a stuck task thus grows.
	due map[uint32]time.Time

	periodBegan time.Time
	// least and leastBefore are the smallest lags in this period and in the previous one.
	least, leastBefore time.Duration
	rises              int
}

// ReportLag records for how long the oldest item of the named cleanup has been due in a shard. Report 0 when the shard
// has caught up, and when the node no longer leads it.
func (r *Runner) ReportLag(name string, shard uint32, lag time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.work(name)
	w.Cleans = true
	if lag > 0 {
		w.backlog.due[shard] = time.Now().Add(-lag)
	} else {
		delete(w.backlog.due, shard)
	}
}

// observe returns the largest lag of any shard, and whether it keeps growing.
func (b *backlog) observe(now time.Time) (lag time.Duration, growing bool) {
	for _, due := range b.due {
		lag = max(lag, now.Sub(due))
	}
	b.least = min(b.least, lag)
	if now.Sub(b.periodBegan) >= trendPeriod {
		if b.least > b.leastBefore {
			b.rises++
		}
		b.leastBefore = b.least
		b.least = lag
		b.periodBegan = now
	} else if b.least <= b.leastBefore {
		b.rises = 0
	}
	return lag, lag > 0 && b.rises >= trendPeriods
}
