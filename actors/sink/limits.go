package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/remote"
	"writ/base/fair"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// defaultConcurrency limits a node's concurrent calls to one sink, and thereby its connections.
	defaultConcurrency = 256
	// horizon is how far in the future the throttle may schedule the start of a call.
	horizon = time.Second
	// lead is how long before its time at the sink's rate a call gets its turn, so that it can be recorded meanwhile.
	lead = 20 * time.Millisecond
	// These limit each tenant's lanes that wait for a turn. Lanes that find the queue full back off.
	maxQueuedFirst   = 1024
	maxQueuedRetries = 128
	// firstsPerRetry is the number of first attempts that go before each retry while both wait.
	firstsPerRetry = 3
	// elsewherePoll is how often turns ask for slots that are in use elsewhere, and for places in workers.
	elsewherePoll = 250 * time.Millisecond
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

// sharers returns the number of nodes among which the limits are divided.
func sharers(s *nodev1.MetaState) (nodes int) {
	for _, node := range s.GetNodes() {
		if node.GetState() != nodev1.NodeEntry_REMOVED {
			nodes++
		}
	}
	return max(nodes, 1)
}

// limiter enforces a sink's "rate", "concurrency" and memory on one node, by giving lanes their turns. It outlives
// changes of the sink's definition, because the running calls do too.
type limiter struct {
	mu    sync.Mutex
	rate  float64 // events per second; 0 for no limit
	slots int
	// elsewhere is sink.slotsElsewhere, or nil.
	elsewhere func() int
	// These count the slots in use: all of them, those of retries and overdue calls, and those of overdue calls. A
	// call is overdue if it still runs after its timeout.
	used, suspect, overdue int
	// bytes is the part of memory that the turns with a slot hold.
	bytes  int64
	memory *callMemory

	firsts, retries fair.Queue[*Turn] // by tenant and Turn.function
	lines           lines
	queuedSince     time.Time // when firsts was last empty
	// unservedAt is when each function has last lacked a worker since then. That wait says nothing about the sink's load.
	unservedAt map[string]time.Time
	streak     int         // first attempts since the last retry
	timer      *time.Timer // grants the turns that only wait for their time
	moved      time.Time   // when a turn last came
	// kept holds the turns of lanes that are between two deliveries.
	kept map[laneName]*Turn
	// The rate is enforced when a turn is granted, and again when its call is sent. Otherwise attempts would pile up
	// behind a slow commit, and then all be sent at once.
	admitted, sent schedule
}

// applyLimits sets this node's equal share of the sink's limits.
func (k *sink) applyLimits() {
	l := k.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if rate := k.rate / float64(k.nodes); rate != l.rate {
		l.rate, l.admitted, l.sent = rate, schedule{}, schedule{}
	}
	l.slots = defaultConcurrency
	l.elsewhere = k.slotsElsewhere
	if k.concurrency > 0 {
		l.slots = max(1, k.concurrency/k.nodes)
		if k.concurrency < k.nodes {
			k.warnings = append(k.warnings, fmt.Sprintf(`"concurrency" is %d, but each of the %d nodes may make one call at a time`, k.concurrency, k.nodes))
		}
	}
	l.grant()
}

func (l *limiter) queueOf(t *Turn) (queue *fair.Queue[*Turn], limit int) {
	if t.class.first() {
		return &l.firsts, maxQueuedFirst
	}
	return &l.retries, maxQueuedRetries
}

// join queues a turn, which may come at once. It returns false if the queue is full.
func (l *limiter) join(t *Turn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if queue, limit := l.queueOf(t); queue.Len(t.tenant, t.function) >= limit || !l.lines.join(t) {
		return false
	}
	t.granted = make(chan struct{})
	if !l.lines.isBehind(t) {
		l.enqueue(t)
		l.grant()
	}
	return true
}

// enqueue adds a turn to those that wait for a slot. The caller holds mu.
func (l *limiter) enqueue(t *Turn) {
	if l.firsts.Len() == 0 {
		l.queuedSince = time.Now()
		l.unservedAt = nil
	}
	queue, _ := l.queueOf(t)
	t.queued = true
	// A turn that the throttle has given a time keeps the order of those times.
	passed := queue.Trailing(func(other *Turn) bool {
		return t.class.first() && other.accepted > t.accepted && t.notBefore.IsZero() && other.notBefore.IsZero()
	}, t.tenant, t.function)
	queue.Insert(t, passed, t.tenant, t.function)
}

// keep holds a turn for its lane's next delivery. It releases the turn if none comes, for example because the lane is paused.
func (l *limiter) keep(lane laneName, t *Turn, limit time.Duration) {
	l.resume(lane).Release() // an earlier leadership may have left one
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept == nil {
		l.kept = map[laneName]*Turn{}
	}
	l.kept[lane] = t
	t.patience = maxTurnWait
	t.expiry = time.AfterFunc(limit, func() {
		l.update(t, func() {
			if l.kept[lane] == t {
				delete(l.kept, lane)
				t.released = true
			}
		})
	})
}

// resume returns the turn that is kept for a lane, or nil.
func (l *limiter) resume(lane laneName) *Turn {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.kept[lane]
	if t != nil {
		delete(l.kept, lane)
		t.expiry.Stop()
		l.grant() // another sink may have freed memory
	}
	return t
}

// isStalled reports whether the queue has stopped moving, because no slot is freed within the sink's timeout.
func (l *limiter) isStalled(timeout time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.overdue >= l.slots || l.isFull() && (l.overdue == l.used || time.Since(l.moved) > timeout+maxTurnWait)
}

// isFull reports whether another call would lack a slot or memory. The caller holds mu.
func (l *limiter) isFull() bool { return l.used >= l.slots || !l.memory.allows(l.bytes) }

// grant gives the free slots to the turns that are next. The caller holds mu.
func (l *limiter) grant() {
	for l.firsts.Len()+l.retries.Len() > 0 && !l.isFull() {
		t, wait := l.next()
		if t == nil {
			l.grantAfter(wait)
			return
		}
		if l.rate > 0 {
			t.events = min(t.events, burst(l.rate))
			l.admitted.reserve(t.events, l.rate)
		}
		if t.notBefore.IsZero() { // otherwise it has waited for its receiver
			t.queueAge = min(time.Since(l.queuedSince), time.Since(l.unservedAt[t.function]))
		}
		t.queued, t.holds = false, true
		l.moved = time.Now()
		l.count(t, 1)
		close(t.granted)
	}
}

// next removes the next turn from its queue. If there is none, it returns the time after which there may be one, or
// 0 if a slot must be freed first.
func (l *limiter) next() (_ *Turn, wait time.Duration) {
	if early := time.Until(l.admitted.next); early > lead {
		return nil, early - lead
	}
	if l.elsewhere != nil && l.used+l.elsewhere() >= l.slots {
		return nil, elsewherePoll
	}
	var blocked []string // the functions without a place, for which thousands of tenants may wait
	ready := func(t *Turn) bool {
		if early := time.Until(t.notBefore); early > 0 {
			wait = min(cmp.Or(wait, early), early)
			return false
		}
		// Retries leave some slots free, because they may all hang until their timeout.
		if !t.class.first() && l.suspect > 0 && !fair.Allows(int64(l.suspect+1), int64(l.suspect+1), int64(l.slots)) {
			return false
		}
		if slices.Contains(blocked, t.function) || l.followsAnother(t) {
			return false
		}
		if !l.reserve(t) {
			blocked = append(blocked, t.function)
			wait = min(cmp.Or(wait, elsewherePoll), elsewherePoll)
			return false
		}
		return true
	}
	order := [...]*fair.Queue[*Turn]{&l.firsts, &l.retries}
	if l.streak >= firstsPerRetry {
		slices.Reverse(order[:])
	}
	for _, queue := range order {
		if t, ok := queue.PopFunc(ready); ok {
			l.streak++
			if !t.class.first() {
				l.streak = 0
			}
			return t, 0
		}
	}
	return nil, wait
}

// followsAnother reports whether an older first attempt of the tenant's other functions could start. Functions without a
// limit thus share one order, in which only those without a worker are passed.
func (l *limiter) followsAnother(t *Turn) bool {
	if t.demand == nil || !t.class.first() {
		return false
	}
	for other := range l.firsts.OldestOf(t.tenant) {
		if other.accepted < t.accepted && other.notBefore.IsZero() && other.demand.Obstacle() == nil && !other.demand.IsLimited() {
			return !t.demand.IsLimited()
		}
	}
	return false
}

// reserve reports whether a turn has got its place in a worker, or needs none.
func (l *limiter) reserve(t *Turn) bool {
	err := t.demand.Reserve()
	if errors.Is(err, remote.ErrNoWorker) {
		if l.unservedAt == nil {
			l.unservedAt = map[string]time.Time{}
		}
		l.unservedAt[t.function] = time.Now()
	}
	return err == nil
}

func (l *limiter) grantAfter(wait time.Duration) {
	switch {
	case wait == 0:
	case l.timer != nil:
		l.timer.Reset(wait)
	default:
		l.timer = time.AfterFunc(wait, l.poke)
	}
}

// poke grants the turns that have waited for something outside the limiter.
func (l *limiter) poke() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grant()
}

// count adds n to the counters that include the turn's slot, if it holds one.
func (l *limiter) count(t *Turn, n int) {
	if !t.holds {
		return
	}
	l.used += n
	if t.bytes > 0 {
		l.bytes += int64(n) * t.bytes
		l.memory.used.Add(int64(n) * t.bytes)
	}
	if t.overdue || !t.class.first() {
		l.suspect += n
	}
	if t.overdue {
		l.overdue += n
	}
}

// update changes a turn, and passes on whatever the turn no longer needs.
func (l *limiter) update(t *Turn, change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count(t, -1)
	change()
	t.holds = t.holds && (t.running || !t.released)
	l.count(t, 1)
	if t.released {
		t.demand.Release()
	}
	if t.queued && t.released {
		queue, _ := l.queueOf(t)
		queue.DeleteFunc(func(other *Turn) bool { return other == t })
		t.queued = false
	}
	if t.released && (!t.running || t.excused) {
		if next := l.lines.leave(t); next != nil {
			l.enqueue(next)
		}
	}
	l.grant()
}

// occupy gives a slot to the turn of a call that runs already, even if none is free.
func (l *limiter) occupy(t *Turn) {
	l.update(t, func() {
		t.holds = true
		l.moved = time.Now()
	})
}

// begin marks a turn's call as running, and returns when it may be sent. The caller must call end.
func (l *limiter) begin(t *Turn) (start time.Time) {
	l.update(t, func() {
		t.running = true
		if l.rate > 0 {
			start = l.sent.reserve(t.events, l.rate)
		}
	})
	return start
}

// end marks a turn's call as ended. If running is not nil, it does so once that is closed.
func (l *limiter) end(t *Turn, running <-chan struct{}) {
	l.update(t, func() { t.running, t.overdue = running != nil, running != nil })
	if running != nil {
		go func() {
			select {
			case <-running:
			case <-time.After(minHold):
				l.update(t, func() { t.excused = true })
				<-running
			}
			l.end(t, nil)
		}()
	}
}

// hasFreeSlot reports whether a first attempt would probably get its turn at once.
func (l *limiter) hasFreeSlot() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.isFull() && l.firsts.Len() == 0
}

// running returns the number of slots in use.
func (l *limiter) running() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.used
}

// problem describes a sink whose slots are all held by overdue calls, or whose calls lack a worker. It is otherwise empty.
func (l *limiter) problem() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.overdue >= l.slots {
		return `its "concurrency" is used up by functions that still run after their timeout: give their I/O a timeout, and restart the workers`
	}
	for _, queue := range []*fair.Queue[*Turn]{&l.firsts, &l.retries} {
		for t := range queue.Oldest {
			if t.lacksWorker() {
				return fmt.Sprintf("calls of kind %s wait: %v", t.demand.Function.Kind, remote.ErrNoWorker)
			}
		}
	}
	return ""
}

// whyFull names the limit for which turns wait.
func (l *limiter) whyFull() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Until(l.admitted.next) > 0 {
		return `the sink has reached its "rate"`
	}
	if l.used < l.slots && l.elsewhere != nil && l.used+l.elsewhere() >= l.slots {
		return `functions that this node has started before a restart or a change of leader may still use its share of the sink's "concurrency"`
	}
	if l.used < l.slots && l.isFull() {
		return "the sink's running calls have used up their share of the node's memory"
	}
	return `the sink has reached its "concurrency"`
}

func sleepUntil(ctx context.Context, t time.Time) error {
	if wait := time.Until(t); wait > 0 {
		syncutil.Sleep(ctx, wait)
	}
	return ctx.Err()
}
