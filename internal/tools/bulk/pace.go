package bulk

import (
	"context"
	"sync"
	"time"

	"writ/base/syncutil"
)

// pacer limits the rate of commands by spacing them evenly. Idle time earns no credit, so no burst follows a
// stall.
type pacer struct {
	interval time.Duration // 0 for no limit

	mu   sync.Mutex
	next time.Time
}

func newPacer(perSecond float64) *pacer {
	if perSecond <= 0 {
		return &pacer{}
	}
	return &pacer{interval: time.Duration(float64(time.Second) / perSecond)}
}

// wait blocks until the next command may be sent, or until ctx ends.
func (p *pacer) wait(ctx context.Context) {
	if p.interval == 0 {
		return
	}
	p.mu.Lock()
	delay := max(0, time.Until(p.next))
	p.next = time.Now().Add(delay + p.interval)
	p.mu.Unlock()
	syncutil.Sleep(ctx, delay)
}
