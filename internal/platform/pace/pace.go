package pace

import (
	"context"
	"sync"
	"time"
)

const (
	// busyRate is the number of changes per second from which a node counts as busy.
	busyRate = 500
	// measureEvery is the minimum time between two measurements of the rate of changes. A measurement that
	// spans more than staleAfter is ignored, because it says little about the current load.
	measureEvery = 100 * time.Millisecond
	staleAfter   = 5 * time.Second
	// maxRest is the longest pause of one call to Throttle. Without it, the pauses of many concurrent workers
	// would add up until the workers time out.
	maxRest = time.Second
)

// Pacer limits the CPU time of a group of background workers. It is safe for concurrent use.
type Pacer struct {
	share   float64
	changes func() uint64

	mu       sync.Mutex
	free     time.Time // the time at which the pauses for all work so far will have ended
	measured time.Time
	counted  uint64
	busy     bool
}

// New returns a Pacer that limits its workers to the given share of one CPU while the node is busy. It does
// not limit them otherwise. The callback must return the total number of changes that the node has applied.
func New(share float64, changes func() uint64) *Pacer {
	return &Pacer{share: share, changes: changes}
}

// Throttle is called by a worker after a few milliseconds of work, and waits long enough to keep the workers
// within their share. It returns ctx.Err().
func (p *Pacer) Throttle(ctx context.Context, worked time.Duration) error {
	if rest := p.charge(worked); rest > 0 {
		select {
		case <-time.After(rest):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (p *Pacer) charge(worked time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if since := now.Sub(p.measured); since >= measureEvery {
		// The count can decrease, which happens when a replica is removed.
		n := p.changes()
		p.busy = since < staleAfter && n > p.counted && float64(n-p.counted) >= busyRate*since.Seconds()
		p.measured, p.counted = now, n
	}
	if !p.busy {
		return 0
	}
	rest := min(max(p.free.Sub(now), 0)+time.Duration(float64(worked)/p.share), maxRest)
	p.free = now.Add(rest)
	return rest
}
