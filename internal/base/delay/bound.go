// Package delay bounds queues by how long their work waits. The node's gate, the entities and the workers all
// use it. A [Bound] decides which work its queue refuses.
//
// A queue normally refuses only work that would miss its caller's deadline, so it absorbs any burst that can
// complete. Once work keeps missing its deadlines, the queue is overloaded. It then accepts only what can start
// within [Target], until it has refused nothing for [Calm].
package delay

import (
	"math/rand/v2"
	"time"
)

const (
	// Target is the longest expected wait at which an overloaded queue accepts work.
	Target = 500 * time.Millisecond
	// MaxWait is how long work without a deadline may wait.
	MaxWait = time.Minute
	// Calm is how long a queue must refuse nothing for its overload to end.
	Calm = 3 * time.Second
	// MinRetry is the shortest retry delay that a refusal suggests.
	MinRetry = 200 * time.Millisecond
	// MaxRetry is the longest retry delay that a refusal suggests.
	MaxRetry = 30 * time.Second

	// A queue is overloaded after overloadMisses misses. Each servedPerMiss items that it serves cancel one
	// miss, so that a few impatient callers do not count.
	overloadMisses = 8
	servedPerMiss  = 20
	// The pace is averaged over at least paceTime and paceItems.
	paceTime  = time.Second
	paceItems = 8
	// transit is the time that an answer is assumed to need to reach its caller.
	transit = 10 * time.Millisecond
)

// Bound holds the measurements of one queue, and decides which work the queue refuses. It does not hold the
// work. The zero value is ready for use. It is not safe for concurrent use.
//
// In all methods, a zero deadline means that the caller has set none.
type Bound struct {
	// The queue has recently needed the time busy to serve this many items.
	busy    time.Duration
	items   float64
	latency time.Duration // the average time from the start of an item to its answer

	misses   float64
	lastMiss time.Time
	since    time.Time // when the overload began, or zero
	refused  uint64
	// booked is when the queue could have served all the callers that it has told to retry.
	booked time.Time
}

// Admits reports whether new work may join the queue. ahead is the number of waiting items that would start
// before it. If the result is false, call [Bound.Refuse].
func (b *Bound) Admits(now, deadline time.Time, ahead int) bool {
	overloaded := b.overloaded(now)
	if ahead == 0 {
		if !overloaded {
			b.busy, b.items = 0, 0 // the next burst may consist of cheaper work
		}
		return true
	}
	wait, left := time.Duration(ahead)*b.pace(), MaxWait
	if !deadline.IsZero() {
		left = deadline.Sub(now)
	}
	if overloaded {
		return wait <= min(Target, (left-b.latency)/2)
	}
	// Nothing has been late so far, so trust only a prediction that is well founded and far off.
	return b.busy < paceTime || b.items < paceItems || wait <= 2*left
}

// Late reports whether work that has waited since the given time can no longer be answered by its deadline.
// Ask before starting it. If the result is true, call [Bound.Refuse] instead.
func (b *Bound) Late(now, queued, deadline time.Time) bool {
	waited := now.Sub(queued)
	if deadline.IsZero() {
		return waited >= MaxWait
	}
	// The margin is limited by the wait, so that work which finds the queue empty always gets its chance.
	margin := min(2*b.latency+transit, waited)
	if !b.overloaded(now) {
		margin = min(margin, waited/8)
	}
	return deadline.Sub(now) <= margin
}

// Served records that n items have kept the queue from starting others for the time busy. latency is how long
// one of them took from its start to its answer. For a queue that serves one item at a time, both are the same.
func (b *Bound) Served(n int, busy, latency time.Duration) {
	b.busy += busy
	b.items += float64(n)
	if excess := min(float64(b.busy)/float64(2*paceTime), b.items/(2*paceItems)); excess > 1 {
		b.busy, b.items = time.Duration(float64(b.busy)/excess), b.items/excess
	}
	if b.latency == 0 {
		b.latency = latency
	}
	b.latency += (latency - b.latency) / 8
	b.misses = max(0, b.misses-float64(n)/servedPerMiss)
}

// Missed records work that had to wait, and whose caller left before the answer. That is the only sign of
// overload from callers that do not announce their deadlines.
func (b *Bound) Missed(now time.Time) {
	if now.Sub(b.lastMiss) >= Calm {
		b.misses, b.refused, b.since = 0, 0, time.Time{}
	}
	b.lastMiss = now
	b.misses++
	b.refused++
	if b.since.IsZero() && b.misses >= overloadMisses {
		b.since = now
	}
}

// Refuse records a refusal, and returns how long its caller should wait before a retry. The delays spread the
// refused callers over the time that the queue needs to serve them, so even clients without a retry budget
// slow down. They grow with the age of the overload, so that a short stall sends nobody away for long.
func (b *Bound) Refuse(now time.Time) (retryAfter time.Duration) {
	b.Missed(now)
	longest := 2 * MinRetry
	if b.overloaded(now) {
		longest = min(time.Second+2*now.Sub(b.since), MaxRetry)
	}
	backlog := min(max(0, b.booked.Sub(now))+b.pace(), longest)
	b.booked = now.Add(backlog)
	half := max(backlog/2, MinRetry)
	return half + rand.N(half)
}

// Overload describes a queue that is overloaded.
type Overload struct {
	// For is the time from the start of the overload to the latest refusal.
	For time.Duration
	// Refused counts the items that were refused, or whose callers left.
	Refused uint64
	// Pace is the average time between the starts of two items.
	Pace time.Duration
}

// Overload reports whether the queue is overloaded, and describes the overload.
func (b *Bound) Overload(now time.Time) (Overload, bool) {
	if !b.overloaded(now) {
		return Overload{}, false
	}
	return Overload{For: b.lastMiss.Sub(b.since), Refused: b.refused, Pace: b.pace()}, true
}

func (b *Bound) overloaded(now time.Time) bool {
	return !b.since.IsZero() && now.Sub(b.lastMiss) < Calm
}

func (b *Bound) pace() time.Duration { return time.Duration(float64(b.busy) / max(1, b.items)) }
