package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"writ/internal/base/util/pause"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// defaultConcurrency limits a node's concurrent calls to one sink, and thereby its connections.
	defaultConcurrency = 256
	// horizon is how far in the future the rate limit may schedule the start of a sink's call. A call that
	// would have to start later is not admitted yet, and its event stays in the outbox. Waiting there is
	// safer, because once a call is admitted, a change of leader can leave its outcome unknown.
	horizon = time.Second
	// minQueue is the minimum capacity of the queue in which attempts wait while the sink is at its
	// "concurrency" limit. The queue lets the next call start as soon as one ends. Lanes that find the queue
	// full back off.
	minQueue = 32
	// ticketTTL is how long the limiter holds a place for an attempt that it has admitted but that has not
	// been sent. After that time, it assumes that the attempt's activation has stopped, and frees the place.
	ticketTTL = 5 * time.Second
)

// schedule enforces a rate limit by giving calls evenly spaced start times. A rate.Limiter would let a burst or
// a rounding error exceed the limit, which a strict receiver answers with HTTP 429.
type schedule struct{ next time.Time }

// backlog returns how long a new call must wait before it may reserve a start time. The result is positive
// only if all start times in the next second (see horizon) are already reserved.
func (s *schedule) backlog() time.Duration { return max(time.Until(s.next), 0) - horizon }

// reserve books time for the given number of calls, at the given rate in calls per second. It returns when
// they may start, which is now or the end of the previous booking, whichever is later.
func (s *schedule) reserve(calls int, rate float64) time.Time {
	start := time.Now()
	if s.next.After(start) {
		start = s.next
	}
	s.next = start.Add(time.Duration(float64(calls) / rate * float64(time.Second)))
	return start
}

// burst returns how many events one attempt may send, which is the number that the rate allows in 50 ms.
func burst(rate float64) int { return max(1, int(rate/20)) }

// limiter enforces a sink's "rate" and "concurrency" on one node. The cluster-wide limits are divided equally
// among the nodes.
type limiter struct {
	rate     float64       // events per second; 0 for no limit
	slots    chan struct{} // a semaphore, with one element for each call in progress
	capacity int           // maximum number of admitted attempts; 0 for no limit

	mu sync.Mutex
	// These two fields each enforce the rate limit: the first when an attempt to call the sink is admitted,
	// the second when the call is sent. In between, the attempt waits for a commit. Without the second check,
	// attempts would pile up behind a slow commit, and then all be sent at once.
	admitted, sent schedule
	tickets        map[*Attempt]time.Time // admitted attempts; an unsent one loses its place at the given time
}

// sharers returns the number of nodes among which the limits are divided.
func sharers(s *nodev1.MetaState) (nodes int) {
	for _, node := range s.GetNodes() {
		if node.GetState() != nodev1.NodeEntry_REMOVED {
			nodes++
		}
	}
	return max(nodes, 1)
}

func (k *sink) newLimiter() *limiter {
	l, slots := &limiter{rate: k.rate / float64(k.nodes), tickets: map[*Attempt]time.Time{}}, defaultConcurrency
	if k.concurrency > 0 {
		slots = max(1, k.concurrency/k.nodes)
		l.capacity = slots + max(slots, minQueue)
		if k.promise.OpenMark && k.promise.KeyWindow == 0 {
			// This sink must not repeat a call whose outcome is unknown. A new leader cannot tell whether an
			// admitted attempt was sent, so it has to park that attempt's lane. To keep such lanes few, admit
			// only a few attempts in advance.
			l.capacity = 2 * slots
		}
		if k.concurrency < k.nodes {
			k.warnings = append(k.warnings, fmt.Sprintf(`"concurrency" is %d, but each of the %d nodes may make one call at a time`, k.concurrency, k.nodes))
		}
	}
	l.slots = make(chan struct{}, slots)
	return l
}

// admit decides whether an attempt to call the sink may proceed. If so, it returns 0, and may remove events
// from the attempt to stay within the rate. Otherwise it returns how long the lane must wait, and why.
func (l *limiter) admit(a *Attempt) (wait time.Duration, reason string) {
	if l.rate == 0 && l.capacity == 0 {
		return 0, ""
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if wait := l.admitted.backlog(); wait > 0 {
		return wait, `the sink has reached its "rate"`
	}
	if l.capacity > 0 {
		if len(l.tickets) >= l.capacity {
			now := time.Now()
			maps.DeleteFunc(l.tickets, func(_ *Attempt, expiry time.Time) bool { return !expiry.IsZero() && expiry.Before(now) })
		}
		if len(l.tickets) >= l.capacity {
			return firstBackoff, errConcurrency.Error()
		}
		l.tickets[a] = time.Now().Add(ticketTTL)
	}
	if l.rate > 0 {
		a.rows = a.rows[:min(len(a.rows), burst(l.rate))]
		l.admitted.reserve(len(a.rows), l.rate)
	}
	return 0, ""
}

var errConcurrency = errors.New(`the sink has reached its "concurrency"`)

// acquire waits until the sink's limits on concurrency and rate both allow the attempt to start. The caller
// must call release, even after an error.
func (l *limiter) acquire(ctx context.Context, a *Attempt) (release func(), err error) {
	release = func() {}
	if l.capacity > 0 {
		l.mu.Lock()
		l.tickets[a] = time.Time{}
		l.mu.Unlock()
		release = func() { l.cancel(a) }
	}
	if err := sleepUntil(ctx, a.notBefore); err != nil {
		return release, err
	}
	select {
	case l.slots <- struct{}{}:
		release = func() { <-l.slots; l.cancel(a) }
	case <-time.After(defaultTimeout):
		return release, errConcurrency
	case <-ctx.Done():
		return release, ctx.Err()
	}
	if l.rate == 0 {
		return release, nil
	}
	l.mu.Lock()
	start := l.sent.reserve(len(a.rows), l.rate)
	l.mu.Unlock()
	return release, sleepUntil(ctx, start)
}

// cancel gives up an admitted attempt's place in the limiter.
func (l *limiter) cancel(a *Attempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.tickets, a)
}

func sleepUntil(ctx context.Context, t time.Time) error {
	if wait := time.Until(t); wait > 0 {
		pause.For(ctx, wait)
	}
	return ctx.Err()
}
