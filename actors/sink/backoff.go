package sink

import (
	"math/rand/v2"
	"sync"
	"time"

	"writ/connectors"
	"writ/internal/base/util/pause"
)

const (
	// The delay between attempts for one event doubles from firstBackoff to maxBackoff.
	firstBackoff = 20 * time.Millisecond
	maxBackoff   = 5 * time.Minute
	// maxRetryAfter limits the delay that a receiver can ask for, in case its header is wrong.
	maxRetryAfter = time.Hour
	// maxLaneSleep is the longest that a lane sleeps at a time. A longer retry delay is split into several
	// sleeps, so that the lane soon notices if the sink's definition is corrected. Waking up costs neither a
	// call nor a commit.
	maxLaneSleep = 15 * time.Second
	// Once maxFailures consecutive calls to a sink have failed, a node makes only one call to it in each
	// interval of probeEvery.
	maxFailures = 32
	probeEvery  = 100 * time.Millisecond
)

// backoff returns the delay before the next attempt, which grows exponentially with the number of attempts so
// far. If it is safe to repeat a call only within p.KeyWindow (see p.OpenMark), the delay is capped so that
// several attempts fit into that time.
func backoff(attempts uint32, p connectors.Promise) time.Duration {
	d := pause.Nth(int(attempts), firstBackoff, maxBackoff)
	if p.OpenMark && p.KeyWindow > 0 {
		d = min(d, p.KeyWindow/8)
	}
	return d - rand.N(d/4+1)
}

// breaker is a circuit breaker that delays a node's calls to a sink while the sink's receiver is down.
// Without it, every lane to that sink would retry on its own, at the cost of one commit per attempt.
type breaker struct {
	mu       sync.Mutex
	failures int
	until    time.Time
	reason   string
}

// admit returns how long a call must wait, and why. A wait of 0 admits the call.
func (b *breaker) admit() (time.Duration, string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if wait := time.Until(b.until); wait > 0 {
		return wait, b.reason
	}
	if b.failures >= maxFailures {
		b.until = time.Now().Add(probeEvery)
	}
	return 0, ""
}

func (b *breaker) record(r connectors.Result) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.Throttled {
		// Do not count a rate limit as a failure. The throttle handles rate limits, separately for each
		// tenant.
		return
	}
	if r.Outcome.Done() || r.Outcome == connectors.Refused {
		b.failures = 0
		return
	}
	b.failures++
	b.reason = r.Reason
}
