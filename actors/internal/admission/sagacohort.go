package admission

import (
	"cmp"
	"math"
	"slices"
	"time"

	"writ/base/fair"
)

const (
	// maxQueues is the number of queues that a cohort measures, and maxVisits how many of them can be at one kind or sink.
	maxQueues = 64
	maxVisits = 16
	// A queue counts if commonShare of the latest shareSagas successful sagas have passed it.
	commonShare = 2.0 / 3
	shareSagas  = 16
	// A queue's waits fade within about fadeTime, or fadeCount answers.
	fadeTime  = 500 * time.Millisecond
	fadeCount = 256
	// steadyTime is the time over which they are averaged while sagas are held back.
	steadyTime = 5 * time.Second
	// maxForecast limits how many times longer than the latest answers a saga is expected to wait. A refusal thus needs
	// queues that are long already.
	maxForecast = 4
	// Requests that wait for less than noQueue have found spare capacity.
	noQueue = 100 * time.Millisecond
	// A queue's pace is known once it has served paceSagas sagas for paceTime. It is averaged over a few times as much.
	paceSagas = 4
	paceTime  = time.Second
)

// cohort holds the measurements of sagas that are admitted together.
type cohort struct {
	bound   fair.Bound
	working int
	queues  []*sagaQueue
	used    time.Time
}

// queueName identifies a place where a cohort's sagas wait. It does not depend on the steps in between, which may differ
// from saga to saga.
type queueName struct {
	kind          string
	isSink        bool
	earlierVisits int
	resumed       bool // as in workingSaga
}

// sagaQueue holds what the answers from one queue have shown.
type sagaQueue struct {
	queueName
	// passed counts the working sagas that are past the queue.
	passed int
	// share is the part of the sagas with a deadline that come here.
	share float64
	// renewed is the time limit of the sagas here if a step after the first has set it, and otherwise 0.
	renewed time.Duration

	recent, steady waits
	shortest       time.Duration // what a request takes without any queue
	latest         time.Time
	took           time.Duration // from the latest answer's request to that answer

	// The queue has recently needed the time busy to serve this many sagas. Both are reset when it runs empty.
	busy   time.Duration
	served float64
	// floor is how many of the sagas that are not past the queue are not due to a lack of its capacity: they were there
	// when it was last empty, or have piled up while it was stalled. grown is the number of the others at the latest answer.
	floor, grown int
}

// waits holds fading sums over the answers from a queue.
type waits struct{ answers, ahead, waited float64 }

// add records an answer, and keeps the given part of the earlier ones.
func (w *waits) add(keep float64, ahead int, waited time.Duration) {
	w.answers = keep*w.answers + 1
	w.ahead = keep*w.ahead + float64(ahead)
	w.waited = keep*w.waited + float64(waited)
}

// mean returns how long the requests have waited.
func (w *waits) mean() time.Duration { return time.Duration(w.waited / max(1, w.answers)) }

// perSaga returns what each working saga has added to that.
func (w *waits) perSaga() time.Duration { return time.Duration(w.waited / w.ahead) }

// supported assumes that the wait grows with the number of working sagas, but not far beyond what the answers have shown.
func (w *waits) supported(working int) time.Duration {
	return min(time.Duration(working)*w.perSaga(), maxForecast*w.mean())
}

func (c *cohort) isActive(now time.Time) bool { return c.working > 0 || now.Sub(c.used) < fair.Calm }

// queue returns the queue with a name, or nil if that would exceed a limit.
func (c *cohort) queue(name queueName) *sagaQueue {
	if i := slices.IndexFunc(c.queues, func(q *sagaQueue) bool { return q.queueName == name }); i >= 0 {
		return c.queues[i]
	}
	if len(c.queues) >= maxQueues || name.earlierVisits >= maxVisits {
		return nil
	}
	q := &sagaQueue{queueName: name, share: 1, shortest: fair.TargetDelay}
	c.queues = append(c.queues, q)
	return q
}

// succeeded counts a saga that has got all its answers in time. It has either become safe, or begun to sleep or wait.
func (c *cohort) succeeded(now time.Time, w *workingSaga, safe bool) {
	if w.limit == 0 {
		return
	}
	var pace time.Duration
	for _, q := range c.queues {
		switch {
		case slices.ContainsFunc(w.visits, func(v visit) bool { return v.queue == q }):
			q.share += (1 - q.share) / shareSagas
		case q.resumed == w.resumed, q.resumed && safe:
			q.share -= q.share / shareSagas
		}
		if q.counts(now) {
			pace += q.recent.perSaga()
		}
	}
	c.bound.Served(1, pace, 0)
}

// expired counts a saga whose deadline has passed in a queue. That is a sign of overload only if demand has built the queue.
func (c *cohort) expired(now time.Time, w *workingSaga, q *sagaQueue) {
	q.floor = max(0, q.floor-1) // the backlog has shrunk without being served
	q.share += (1 - q.share) / shareSagas
	// The saga may have lost its time in an earlier queue. This one then answers only the lucky sagas, and looks short.
	overloaded := func(v visit) bool {
		limit := cmp.Or(v.queue.renewed, w.limit)
		return v.queue.renewed == q.renewed && v.queue.counts(now) && v.queue.recent.mean() >= limit/10 && v.queue.excess(c.working) >= limit/4
	}
	if w.limit > 0 && slices.ContainsFunc(w.visits, overloaded) {
		c.bound.Missed(now, fair.Work{Owner: deadlineClass(w.limit)})
	}
}

// answered records the answer to one of a number of requests that a saga has sent to the queue.
func (q *sagaQueue) answered(now time.Time, w *workingSaga, requests int, a SagaAnswer) {
	gap, coming := now.Sub(q.latest), w.cohort.working-q.passed
	switch {
	case q.recent.mean() < noQueue:
		q.busy, q.served = 0, 0
		q.floor = coming
	case q.hasStalled(gap, a.Queued):
		q.floor = max(0, coming-q.grown)
	default:
		q.busy += gap
		q.served += 1 / float64(requests)
		q.floor = min(q.floor, coming)
		if surplus := min(float64(q.busy)/float64(4*paceTime), q.served/(4*paceSagas)); surplus > 1 {
			q.busy = time.Duration(float64(q.busy) / surplus)
			q.served /= surplus
		}
	}
	q.grown = coming - q.floor
	q.shortest = min(q.shortest, a.Queued)
	keep := min(1-1.0/fadeCount, float64(fadeTime)/(float64(fadeTime)+float64(gap)))
	q.recent.add(keep, w.ahead, a.Queued-q.shortest)
	q.steady.add(math.Exp(-float64(gap)/float64(steadyTime)), w.ahead, a.Queued-q.shortest)
	q.latest = now
	q.took = now.Sub(w.sent)
	switch {
	case a.Limit == 0:
	case a.Restarted || a.Limit != w.limit: // two steps can have the same time
		q.renewed = a.Limit
	default:
		q.renewed = 0
	}
}

// hasStalled reports whether a gap between two answers shows a pause or an outage. The second has waited for the time queued.
func (q *sagaQueue) hasStalled(gap, queued time.Duration) bool {
	switch {
	case q.isSink && queued >= gap: // a sink reports only the wait for its limits
		return false
	case q.served < paceSagas:
		return gap >= fair.Calm
	}
	return gap >= max(paceTime, 4*q.pace())
}

// pace returns the time between two sagas that the queue serves.
func (q *sagaQueue) pace() time.Duration { return time.Duration(float64(q.busy) / q.served) }

// counts reports whether a new saga will probably wait in the queue. It will not if few sagas come here. Without recent
// answers, the destination may be down, which is no overload.
func (q *sagaQueue) counts(now time.Time) bool {
	return q.share >= commonShare && q.recent.answers > 0 && now.Sub(q.latest) < fair.Calm+min(q.took, fair.MaxRetry)
}

// excess returns how long the queue needs for the sagas by which demand has exceeded its capacity, as far as that is known.
func (q *sagaQueue) excess(working int) time.Duration {
	if q.served < paceSagas || q.busy < paceTime {
		return 0
	}
	return time.Duration(max(0, working-q.passed-q.floor)) * q.pace()
}

// estimate is what the recent answers say about a cohort's queues.
type estimate struct {
	queues int
	// measured is how long the requests have waited in all of them, and wait how much of its time a new saga would spend so.
	measured, wait time.Duration
	// slowest is the destination with the longest wait.
	slowest string
}

// forecast predicts a new saga's wait in a queue, from the number of its cohort's working sagas.
type forecast func(q *sagaQueue, working int) time.Duration

// likelyWait assumes that the wait has grown with the number of working sagas.
func likelyWait(q *sagaQueue, working int) time.Duration {
	return time.Duration(working) * max(q.recent.perSaga(), q.steady.perSaga())
}

// steadyWait is for an overload that is known. A destination has a queue on each node, and the short ones answer first.
// By the latest answers alone, a long one would seem to be gone whenever a few sagas are admitted.
func steadyWait(q *sagaQueue, working int) time.Duration { return q.steady.supported(working) }

// provenWait is the wait that the latest answers support, and that is due to a lack of capacity.
func provenWait(q *sagaQueue, working int) time.Duration {
	return min(q.recent.supported(working), q.excess(working))
}

// estimate predicts the waits of a saga with a time limit.
func (c *cohort) estimate(now time.Time, limit time.Duration, predict forecast) (e estimate) {
	var longest, worstRenewed time.Duration
	for _, q := range c.queues {
		if !q.counts(now) {
			continue
		}
		measured := q.recent.mean()
		if measured >= longest {
			longest, e.slowest = measured, q.kind
		}
		e.queues++
		e.measured += measured
		if wait := predict(q, c.working); q.renewed == 0 {
			e.wait += wait
		} else { // it uses up a part of another deadline
			worstRenewed = max(worstRenewed, time.Duration(float64(wait)/float64(q.renewed)*float64(limit)))
		}
	}
	e.wait = max(e.wait, worstRenewed)
	return e
}
