package fair

import (
	"maps"
	"math/rand/v2"
	"time"
)

// This file bounds queues by how long their work waits. The node's gate, its memory, the entities, the workers and
// sagas all use it. A [Bound] decides which work its queue refuses.
//
// A queue normally refuses only work that would miss its caller's deadline, so it absorbs any burst that can complete.
// Once work keeps missing its deadlines, the queue is overloaded. It then accepts only what can start within
// [TargetDelay], until it has refused nothing for [Calm]. That applies only to the owners whose work has missed its
// deadlines. A retry may wait longer than a new call, so that it is accepted first.

const (
	// TargetDelay is the longest expected wait at which an overloaded queue accepts work.
	TargetDelay = 500 * time.Millisecond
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
	// A retry may wait longer than a new call by up to seniorWait. It gets all of that at the age MaxRetry.
	seniorWait = 3 * TargetDelay
	// The pace is averaged over at least paceTime and paceItems.
	paceTime  = time.Second
	paceItems = 8
	// transit is the time that an answer is assumed to need to reach its caller.
	transit = 10 * time.Millisecond
)

// Bound holds the measurements of one queue, and decides which work the queue refuses. It does not hold the
// work. The zero value is ready for use. It is not safe for concurrent use.
type Bound struct {
	// The queue has recently needed the time busy to serve this many items.
	busy    time.Duration
	items   float64
	latency time.Duration // the average time from the start of an item to its answer

	misses   float64
	lastMiss time.Time
	since    time.Time // when the overload began, or zero
	refused  uint64
	// owners holds those that have had a miss. It is tidied when it reaches the size tidyAt.
	owners map[Owner]*ownerMisses
	tidyAt int
}

// ownerMisses describes an owner's misses since it was last calm.
type ownerMisses struct {
	count int
	last  time.Time
	// booked is when the queue could have served all the owner's callers that it has told to retry.
	booked time.Time
}

// Admits reports whether new work may join the queue. ahead is the number of waiting items that would start
// before it. If the result is false, call [Bound.Refuse].
func (b *Bound) Admits(now time.Time, w Work, ahead int) bool {
	if ahead == 0 {
		if !b.overloaded(now) {
			b.busy, b.items = 0, 0 // the next burst may consist of cheaper work
		}
		return true
	}
	wait := time.Duration(ahead) * b.pace()
	if b.Restricts(now, w) {
		// A queue whose items are all late serves none, and so cannot measure its pace. Keep it short until it has.
		return wait <= b.allowance(now, w, TargetDelay) && (b.items >= paceItems || ahead < paceItems)
	}
	// Nothing has been late so far, so trust only a prediction that is well founded and far off.
	return b.busy < paceTime || b.items < paceItems || wait <= 2*w.left(now)
}

// AdmitsWait is like [Bound.Admits], for work that passes several queues and cannot be dropped once it is late. wait
// is how long it is expected to wait in all of them. The work outlasts its caller's deadline, and fails after limit.
func (b *Bound) AdmitsWait(now time.Time, w Work, wait time.Duration, queues int, limit time.Duration) bool {
	if !b.Restricts(now, w) {
		return wait <= limit
	}
	w.Deadline = now.Add(min(limit, w.left(now))) // prefer callers that will get their answers
	return wait <= b.allowance(now, w, time.Duration(min(queues, 2))*TargetDelay)
}

func (w Work) left(now time.Time) time.Duration {
	if w.Deadline.IsZero() {
		return MaxWait
	}
	return w.Deadline.Sub(now)
}

// Restricts reports whether work must start soon to be accepted.
func (b *Bound) Restricts(now time.Time, w Work) bool {
	if w.Seniority == Begun || !b.overloaded(now) {
		return false
	}
	o := b.owners[w.Owner]
	return o != nil && o.count >= overloadMisses && now.Sub(o.last) < Calm
}

// allowance returns the longest wait at which an overloaded queue accepts work. It grows with the work's seniority,
// so younger calls cannot keep an older one out.
func (b *Bound) allowance(now time.Time, w Work, target time.Duration) time.Duration {
	left := w.left(now) - b.latency
	least, most := min(target, left/2), min(target+seniorWait, left*2/3)
	return least + time.Duration(float64(most-least)*min(1, float64(w.Seniority)/float64(MaxRetry)))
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
func (b *Bound) Missed(now time.Time, w Work) { b.miss(now, w.Owner) }

func (b *Bound) miss(now time.Time, owner Owner) *ownerMisses {
	if now.Sub(b.lastMiss) >= Calm {
		b.misses, b.refused, b.since = 0, 0, time.Time{}
	}
	b.lastMiss = now
	b.misses++
	b.refused++
	if b.since.IsZero() && b.misses >= overloadMisses {
		b.since = now
	}
	o := b.owners[owner]
	if o == nil {
		if len(b.owners) >= b.tidyAt {
			maps.DeleteFunc(b.owners, func(_ Owner, o *ownerMisses) bool { return now.Sub(o.last) >= Calm })
			b.tidyAt = 2*len(b.owners) + 16
		}
		if b.owners == nil {
			b.owners = map[Owner]*ownerMisses{}
		}
		o = &ownerMisses{}
		b.owners[owner] = o
	}
	if now.Sub(o.last) >= Calm {
		o.count = 0
	}
	o.count++
	o.last = now
	return o
}

// Refuse records a refusal, and returns how long its caller should wait before a retry. The delays spread the
// refused callers over the time that the queue needs to serve them, so even clients without a retry budget
// slow down. They grow with the age of the overload, so that a short stall sends nobody away for long.
func (b *Bound) Refuse(now time.Time, w Work) (retryAfter time.Duration) {
	o := b.miss(now, w.Owner)
	if !b.Restricts(now, w) {
		return MinRetry + rand.N(MinRetry)
	}
	backlog := min(max(0, o.booked.Sub(now))+b.pace(), time.Second+2*now.Sub(b.since), MaxRetry)
	o.booked = now.Add(backlog)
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
