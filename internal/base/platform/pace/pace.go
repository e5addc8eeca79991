package pace

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"writ/internal/base/util/pause"
)

const (
	// busyRate is the rate of applied changes, per second, at or above which a node counts as busy.
	busyRate = 500
	// measureEvery is the minimum time between two measurements of the rate of changes. A measurement that
	// spans more than staleAfter is ignored, because it says little about the current load.
	measureEvery = 100 * time.Millisecond
	staleAfter   = 5 * time.Second
	// maxRest limits how long one call to Throttle waits. Pauses add up, so without a limit many concurrent
	// requests would wait long enough to time out.
	maxRest = time.Second
	// changesShare is the fraction that YieldChanges lets a worker add to the changes of a busy node. The worker
	// may always make minChanges per second.
	changesShare, minChanges = 0.1, 200
)

// Pacer limits the CPU time of a group of workers. It is safe for concurrent use.
type Pacer struct {
	budget  *rate.Limiter // in microseconds of CPU time
	changes func() uint64

	mu       sync.Mutex
	measured time.Time
	counted  uint64
	rate     float64
}

// New returns a Pacer that limits its workers to the given share of one CPU while the node is busy. It does
// not limit them otherwise. The callback must return the total number of changes that the node has applied.
func New(share float64, changes func() uint64) *Pacer {
	perSecond := share * float64(time.Second.Microseconds())
	return &Pacer{budget: rate.NewLimiter(rate.Limit(perSecond), int(perSecond*measureEvery.Seconds())+1), changes: changes}
}

// Yield waits long enough to keep the Pacer's workers within their share of a CPU. A worker calls it after
// each piece of work, with the CPU time of that work. Yield measures the load again while it waits, so a worker
// whose own writes have made the node look busy continues soon. It returns ctx.Err().
func (p *Pacer) Yield(ctx context.Context, worked time.Duration) error {
	for owed := int(worked.Microseconds()); owed > 0 && p.busy(); owed -= p.budget.Burst() {
		turn := p.budget.ReserveN(time.Now(), min(owed, p.budget.Burst()))
		if wait := turn.Delay(); wait > 0 && !pause.For(ctx, wait) {
			turn.Cancel()
			break
		}
	}
	return ctx.Err()
}

// Throttle is like Yield, but for work that a request waits for. It waits for at most a second.
func (p *Pacer) Throttle(ctx context.Context, worked time.Duration) error {
	if p.busy() {
		limited, cancel := context.WithTimeout(ctx, maxRest)
		defer cancel()
		_ = p.Yield(limited, worked) // the timeout is not an error
	}
	return ctx.Err()
}

// YieldChanges is like Yield, but for a worker that has made changes as a client does. Its pace follows that of
// the other changes, and does not depend on the Pacer's other workers.
func (p *Pacer) YieldChanges(ctx context.Context, made int) error {
	for owed := float64(made); owed > 0 && p.busy() && pause.For(ctx, measureEvery); {
		owed -= max(changesShare*p.changesPerSecond(), minChanges) * measureEvery.Seconds()
	}
	return ctx.Err()
}

func (p *Pacer) busy() bool { return p.changesPerSecond() >= busyRate }

func (p *Pacer) changesPerSecond() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if since := now.Sub(p.measured); since >= measureEvery {
		// The total number of applied changes can decrease, which happens when a replica is removed.
		n := p.changes()
		p.rate = 0
		if since < staleAfter && n > p.counted {
			p.rate = float64(n-p.counted) / since.Seconds()
		}
		p.measured, p.counted = now, n
	}
	return p.rate
}
