package sink

import (
	"math/rand/v2"
	"sync"
	"time"

	"writ/base/syncutil"
	"writ/connectors"
)

const (
	// The delay between attempts for one event doubles from firstBackoff to maxBackoff.
	firstBackoff = 20 * time.Millisecond
	maxBackoff   = 5 * time.Minute
	// firstReceiverBackoff replaces firstBackoff in a sink with many receivers. It has no breaker, so the quick retries
	// of hundreds that fail would slow down the others.
	firstReceiverBackoff = time.Second
	// maxRetryAfter limits the delay that a receiver can ask for, in case its header is wrong.
	maxRetryAfter = time.Hour
	// maxLaneSleep is the longest that a lane sleeps at a time. A longer retry delay is split into several
	// sleeps, so that the lane soon notices if the sink's definition is corrected. Waking up costs neither a
	// call nor a commit.
	maxLaneSleep = 15 * time.Second
	// promptRetries is the number of a call's retries that are made on time, however many other lanes fail.
	promptRetries = 2
	// A receiver counts as down after maxFailures consecutive failures, unless it has answered within aliveFor.
	maxFailures = 32
	aliveFor    = 5 * time.Second
	// A receiver that is down gets one call per probeEvery. Of those, each class of first attempts can take one per
	// firstProbeEvery.
	probeEvery      = 100 * time.Millisecond
	firstProbeEvery = 250 * time.Millisecond
)

// backoff returns the delay before the next attempt, which grows exponentially with the number of attempts so
// far. If it is safe to repeat a call only within p.KeyWindow (see p.OpenMark), the delay is capped so that
// several attempts fit into that time.
func backoff(attempts uint32, p connectors.Promise) time.Duration {
	first := firstBackoff
	if p.ReceiverByID {
		first = firstReceiverBackoff
	}
	d := syncutil.Backoff(int(attempts), first, maxBackoff)
	if p.OpenMark && p.KeyWindow > 0 {
		d = min(d, p.KeyWindow/8)
	}
	return d - rand.N(d/4+1)
}

// breaker is a circuit breaker that delays a node's calls to a sink while the sink's receiver is down.
// Without it, every lane to that sink would retry on its own, at the cost of one commit per attempt.
//
// Many lanes that fail for reasons of their own look like such a receiver. So first attempts have probes of their
// own, and one answer closes the breaker.
type breaker struct {
	mu       sync.Mutex
	failures int // since the last answer
	// unreached counts those failures that were first attempts, and did not concern only their lane.
	unreached int
	answered  time.Time
	reason    string

	nextProbe   time.Time
	nextFirst   [untried + 1]time.Time // by class
	directProbe bool                   // see noteAnswerElsewhere
}

// down reports whether the receiver counts as down. The caller holds mu.
func (b *breaker) down() bool {
	return b.unreached >= maxFailures || (b.failures >= maxFailures && time.Since(b.answered) >= aliveFor)
}

// noteAnswerElsewhere lets the next direct attempt be a probe, because another node has reached the receiver. A node that
// leads none of the sink's ledgers has no other probes. The breaker stays open, because the fault may be this node's own.
func (b *breaker) noteAnswerElsewhere() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.directProbe = b.down()
}

// admitsDirect reports whether a direct attempt may ask for its turn.
func (b *breaker) admitsDirect() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	admits := b.directProbe || !b.down()
	b.directProbe = false
	return admits
}

// admit returns how long a call must wait, and why. A wait of 0 admits the call.
func (b *breaker) admit(t *Turn) (time.Duration, string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.down() || t.probe || t.class == postponed {
		return 0, ""
	}
	wait := max(0, time.Until(b.nextProbe))
	if t.class.first() && time.Until(b.nextFirst[t.class]) <= 0 {
		b.nextFirst[t.class] = time.Now().Add(firstProbeEvery)
	} else if wait > 0 {
		return wait, b.reason
	}
	t.probe, b.nextProbe = true, time.Now().Add(wait+probeEvery)
	return 0, ""
}

func (b *breaker) record(of class, r connectors.Result) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case r.Throttled: // the throttle handles rate limits, separately for each tenant
	case r.Outcome.Done() || r.Outcome == connectors.Refused || r.NotYet:
		b.failures, b.unreached, b.answered = 0, 0, time.Now()
	default:
		b.failures, b.reason = b.failures+1, r.Reason
		if of.first() && !r.LaneOnly {
			b.unreached++
		}
	}
}
