package pace

import (
	"context"
	"sync"
	"time"
)

const (
	// busyRate is the number of changes a second from which on a node is busy.
	busyRate = 500
	// lookEvery is the least time between two measures of that rate, and staleAfter the time
	// after which one says nothing of the present.
	lookEvery  = 100 * time.Millisecond
	staleAfter = 5 * time.Second
	// maxRest bounds one rest, so that many workers get slow but not out of time.
	maxRest = time.Second
)

// Pacer shares out time among its workers. It is safe for concurrent use.
type Pacer struct {
	share   float64
	changes func() uint64

	mu      sync.Mutex
	free    time.Time // when the work so far is paid for
	looked  time.Time
	counted uint64
	busy    bool
}

// New makes a pacer whose workers together get a share of one processor while the node is
// busy, and else all they want. changes counts what the node has applied.
func New(share float64, changes func() uint64) *Pacer {
	return &Pacer{share: share, changes: changes}
}

// Throttle waits as long as some milliseconds of work call for. The error is the context's.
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
	if since := now.Sub(p.looked); since >= lookEvery {
		n := p.changes() // it falls when a replica leaves
		p.busy = since < staleAfter && n > p.counted && float64(n-p.counted) >= busyRate*since.Seconds()
		p.looked, p.counted = now, n
	}
	if !p.busy {
		return 0
	}
	rest := min(max(p.free.Sub(now), 0)+time.Duration(float64(worked)/p.share), maxRest)
	p.free = now.Add(rest)
	return rest
}
