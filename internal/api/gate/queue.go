package gate

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/rpc"
)

const (
	// DelayLimit is the name under which errors report that a call would wait too long at the gate.
	DelayLimit = "gateway.Delay"
	// probeInterval is the time between two measurements of the lag.
	probeInterval = 25 * time.Millisecond
	// probeFrom is the number of calls in progress from which the lag is measured.
	probeFrom = 16
	// saturatedTicks is how long a node counts as saturated after calls had to wait for a CPU.
	saturatedTicks = 30
	// Once so many callers of a tenant have hung up, each after more than twice fair.TargetDelay, its callers
	// evidently have a timeout that they do not announce.
	manyHangUps = 32
)

// queue holds the calls that wait for a place in the window. It is safe for concurrent use.
type queue struct {
	// yield returns once the caller has had to queue for a CPU.
	yield  func()
	intake intake
	// saturated counts down the ticks since calls last had to wait for a busy CPU.
	saturated atomic.Int64

	mu      sync.Mutex
	window  window
	waiting fair.Queue[*waiter]
	bound   fair.Bound
	probing bool
	// latency is the average time for which a call holds its place, and timeout the average time that
	// callers allow.
	latency, timeout time.Duration
	tooLate, tooMany refusals
	refused          uint64
	hangUps          map[string]int // by tenant, during this overload
}

// waiter is a call in the queue. Its fields are guarded by queue.mu until done is closed.
type waiter struct {
	work    fair.Work
	queued  time.Time
	settled bool
	done    chan struct{}
	place   place
	err     error
}

// place is a call's place in the window.
type place struct {
	lease    int
	taken    time.Time
	reserved bool // set if the place is outside of the window
}

// newQueue returns an empty queue. full is the refusal of a gate that has reached its limit on calls. weight is
// as in window.
func newQueue(full *model.Error, weight int) *queue {
	late := model.Errorf(model.Overloaded, "the node is overloaded: retry later with the same key").
		With("limit", DelayLimit).With("max", strconv.FormatInt(fair.TargetDelay.Milliseconds(), 10))
	return &queue{
		yield: runtime.Gosched, window: window{size: idleWindow / weight, weight: weight}, timeout: fair.MaxWait, hangUps: map[string]int{},
		tooLate: refusals{template: late}, tooMany: refusals{template: full},
	}
}

// ownerOf returns the path by which calls take turns. The entities of a kind are hashed into a few groups,
// because an owner without a backlog is never refused. Calls that need only an outcome take turns with the kinds.
func ownerOf(ref model.Ref, work fair.Work) [3]string {
	if work.Seniority == fair.Begun {
		ref.Kind = "outcomes of " + ref.Kind
	}
	const groups = "0123456789abcdef"
	i := xxhash.Sum64String(ref.ID) % uint64(len(groups))
	return [...]string{ref.Tenant, ref.Kind, groups[i : i+1]}
}

// shed returns the refusal for a call that would wait too long, or nil. full says that the gate has reached its
// limit on calls.
func (q *queue) shed(ref model.Ref, work fair.Work, full bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if full {
		return q.refuse(time.Now(), work, &q.tooMany)
	}
	if !q.window.full() {
		return nil
	}
	now, owner := time.Now(), ownerOf(ref, work)
	if q.bound.Admits(now, work, q.waiting.Ahead(owner[:]...)) {
		return nil
	}
	return q.refuse(now, work, &q.tooLate)
}

func (q *queue) refuse(now time.Time, work fair.Work, with *refusals) error {
	q.refused++
	q.startProbing(now)
	return with.after(q.bound.Refuse(now, work))
}

// enter waits for a place, which the caller must pass to leave. After an error, the call has not been executed.
// light says that its owner has few calls in progress.
func (q *queue) enter(ctx context.Context, ref model.Ref, work fair.Work, light bool) (place, error) {
	now, timeout := time.Now(), fair.MaxWait
	deadline, bounded := ctx.Deadline()
	if bounded {
		timeout = max(0, min(timeout, deadline.Sub(now)))
	}
	q.mu.Lock()
	q.timeout += (timeout - q.timeout) / 16
	if q.window.needsProbes() {
		q.startProbing(now)
	}
	if !q.window.full() {
		defer q.mu.Unlock()
		return place{lease: q.window.take(), taken: now}, nil
	}
	if light && q.window.reserved < reservedPlaces {
		defer q.mu.Unlock()
		q.window.reserved++
		return place{reserved: true}, nil
	}
	w, owner := &waiter{work: work, queued: now, done: make(chan struct{})}, ownerOf(ref, work)
	q.waiting.Push(w, owner[:]...)
	q.mu.Unlock()
	select {
	case <-w.done:
	case <-ctx.Done():
		q.mu.Lock()
		if !w.settled {
			if time.Since(now) > 2*fair.TargetDelay && (!bounded || time.Until(deadline) > tick) {
				q.hangUps[w.work.Owner.Tenant]++
			}
			w.settle(place{}, q.refuse(time.Now(), work, &q.tooLate))
		}
		q.mu.Unlock()
	}
	if w.err != nil {
		q.intake.pass() // many calls may have become late together
	}
	return w.place, w.err
}

// share notes that a light owner's call has met the load of others.
func (q *queue) share() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.shared = sharedTicks
}

// allowFor keeps reads that wait for a version from filling the window while the CPUs are not the bottleneck.
// On a busy node they count like other calls, because most of them find their version at once.
func (q *queue) allowFor(waitingReads int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w := &q.window; !w.busy() && w.size >= idleWindow {
		w.size = max(w.size, idleWindow+waitingReads)
		q.start(time.Now())
	}
}

func (w *waiter) settle(p place, err error) {
	w.settled, w.place, w.err = true, p, err
	close(w.done)
}

func (q *queue) leave(p place) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if p.reserved {
		q.window.reserved--
	} else if q.window.release(p.lease) && q.waiting.Len() > 0 {
		now := time.Now()
		q.latency += (now.Sub(p.taken) - q.latency) / 16
		q.start(now)
	}
}

// start gives the free places to waiting calls.
func (q *queue) start(now time.Time) {
	for !q.window.full() {
		w, ok := q.waiting.Pop()
		if !ok {
			return
		}
		if !q.dropped(now, w) {
			w.settle(place{lease: q.window.take(), taken: now}, nil)
		}
	}
}

// dropped refuses a call that has become late, and reports whether the call has stopped waiting.
func (q *queue) dropped(now time.Time, w *waiter) bool {
	// Refuse the backlog before its callers hang up too. They would not learn that their calls were not
	// executed, and over HTTP/1 each would need a new connection.
	doomed := q.hangUps[w.work.Owner.Tenant] >= manyHangUps && now.Sub(w.queued) > 2*fair.TargetDelay
	if !w.settled && (doomed || q.bound.Late(now, w.queued, w.work.Deadline)) {
		w.settle(place{}, q.refuse(now, w.work, &q.tooLate))
	}
	return w.settled
}

// lagProbe counts the measurements of one tick.
type lagProbe struct {
	began   time.Time
	samples int
}

func (q *queue) startProbing(now time.Time) {
	if !q.probing {
		q.probing = true
		q.probe(lagProbe{began: now})
	}
}

// probe schedules the next measurement. The lag is the time by which the measurements run late. They end by
// themselves once the node has few calls, so an idle node has no timer.
func (q *queue) probe(p lagProbe) {
	time.AfterFunc(probeInterval, func() {
		q.yield() // the goroutine of a timer runs ahead of those that wait
		p.samples++
		now := time.Now()
		if took := now.Sub(p.began); took < tick {
			q.probe(p)
		} else if q.endTick(now, took, took/time.Duration(p.samples)-probeInterval) {
			q.probe(lagProbe{began: now})
		}
	})
}

// endTick adapts the window, and refuses the calls that have become late. It reports whether to go on probing.
func (q *queue) endTick(now time.Time, took, lag time.Duration) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.resize(lag, q.timeout)
	freed := q.window.endTick(took)
	_, overloaded := q.bound.Overload(now)
	if !overloaded {
		clear(q.hangUps)
	}
	excess := overloaded || q.waiting.Len() > 0
	if excess {
		q.bound.Served(freed, took, q.latency)
	}
	if excess && q.window.busy() {
		q.saturated.Store(saturatedTicks)
		q.intake.batch.Store(int64(intakeBatch + q.window.size))
	} else if q.saturated.Load() > 0 && q.saturated.Add(-1) == 0 {
		q.intake.batch.Store(0)
	}
	q.waiting.DeleteFunc(func(w *waiter) bool { return q.dropped(now, w) })
	q.start(now)
	q.probing = q.window.needsProbes() || q.window.size < idleWindow/q.window.weight || q.saturated.Load() > 0
	if !q.probing {
		q.window.size, q.window.lag = idleWindow/q.window.weight, 0
		clear(q.hangUps)
	}
	return q.probing
}

// QueueStats describes the queue of a [Gate].
type QueueStats struct {
	// Window is the number of calls that the node works on at once, and Waiting the number that wait for that.
	Window, Waiting int
	// Delay is how long the oldest call has waited.
	Delay time.Duration
	// Refused counts the calls that were refused because of the node's load.
	Refused uint64
	// Overload is the zero value unless the queue is overloaded.
	Overload fair.Overload
}

func (q *queue) stats() QueueStats {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := QueueStats{Window: q.window.size, Waiting: q.waiting.Len(), Refused: q.refused}
	s.Overload, _ = q.bound.Overload(time.Now())
	for w := range q.waiting.Oldest {
		s.Delay = max(s.Delay, time.Since(w.queued))
	}
	return s
}

// refusals caches the errors that differ only in their retry delay, because building and encoding an error
// would be the largest part of a refusal's cost.
type refusals struct {
	template *model.Error
	byDelay  [fair.MaxRetry/tick + 1]error
}

func (r *refusals) after(retry time.Duration) error {
	cached := &r.byDelay[retry/tick]
	if *cached == nil {
		e := *r.template
		*cached = rpc.PrepareError(e.Retry(retry.Truncate(tick)))
	}
	return *cached
}
