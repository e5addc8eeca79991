package sink

import (
	"math/rand/v2"
	"sync"
	"time"

	"writ/connectors"
)

const (
	// The pause between attempts at one event doubles from the first to the longest.
	backoffFirst = 20 * time.Millisecond
	backoffMax   = 5 * time.Minute
	// retryAfterMax bounds what a receiver can ask for: its header may be a mistake.
	retryAfterMax = time.Hour
	// laneSleepMax bounds a lane's sleep during a pause, so that it soon meets a fixed
	// definition. To ask costs neither a call nor a commit.
	laneSleepMax = 15 * time.Second
	// After failuresMax failures in a row a node tries a sink only once in probeEvery.
	failuresMax = 32
	probeEvery  = 100 * time.Millisecond
)

// backoff is the time after a failed attempt. Several attempts fit into a key window.
func backoff(attempts uint32, p connectors.Promise) time.Duration {
	d := min(backoffFirst<<min(attempts-1, 20), backoffMax)
	if p.OpenMark && p.KeyWindow > 0 {
		d = min(d, p.KeyWindow/8)
	}
	return d - rand.N(d/4+1)
}

// breaker keeps the lanes of a node from a receiver that is down.
// Without it every lane would try on its own, at the cost of a commit each time.
type breaker struct {
	mu       sync.Mutex
	failures int
	until    time.Time
	reason   string
}

// admit says how long a call must wait, and why; 0 lets it go.
func (b *breaker) admit() (time.Duration, string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if wait := time.Until(b.until); wait > 0 {
		return wait, b.reason
	}
	if b.failures >= failuresMax {
		b.until = time.Now().Add(probeEvery)
	}
	return 0, ""
}

func (b *breaker) note(r connectors.Result) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.Throttled { // the throttle handles it, for one tenant
		return
	}
	if r.Outcome.Done() || r.Outcome == connectors.Refused {
		b.failures = 0
		return
	}
	b.failures++
	b.reason = r.Reason
}
