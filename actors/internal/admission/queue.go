package admission

import (
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/internal/small"
	"writ/base/fair"
	"writ/base/model"
)

// Queue holds the calls that wait for one entity, in one line for each Class. The shard actor adds calls, and the
// activation takes them. They do not pass through the activation's mailbox, where they would hold up the results of
// commits, and could not be refused while a handler runs.
//
// The zero value is empty. It is safe for concurrent use.
type Queue struct {
	// clients counts the calls of the class Client that have no answer yet, including those that have started.
	clients atomic.Int32
	latency atomic.Int64 // the nanoseconds from the start to the answer of the latest client's call

	mu    sync.Mutex
	lines [Classes]small.Queue[*Call]
	// bound is nil until a call has had to wait, which for most entities is never.
	bound    *fair.Bound
	awaited  chan struct{} // see Awaited
	notified bool          // set while the activation has an unread notification
	running  bool
	class    Class     // of the call that runs, or ran last
	started  time.Time // when that call started
	advanced time.Time // when the clients' line last moved, or stopped being empty
	recent   activity
}

// Push adds calls, or refuses those that could not be answered in time. If notify is true, the caller must tell
// the activation. contended reports that a call has found others ahead of it.
func (q *Queue) Push(now time.Time, calls ...*Call) (notify, contended bool) {
	var refused []refusal
	q.mu.Lock()
	for _, c := range calls {
		if q.running || q.length() > 0 {
			contended = true
			q.startBound()
		}
		if !q.admits(now, c) {
			refused = append(refused, refusal{c, q.refuse(now, c)})
			continue
		}
		c.queued = now
		if c.Class == Client {
			q.addClient(c)
		}
		q.lines[c.Class].Push(c)
	}
	notify = len(refused) < len(calls) && !q.notified
	q.notified = q.notified || notify
	q.mu.Unlock()
	refuseAll(refused)
	return notify, contended
}

// refusal is a call that is to be refused once the queue is unlocked.
type refusal struct {
	call *Call
	err  error
}

func refuseAll(list []refusal) {
	for _, r := range list {
		r.call.Refuse(r.err)
	}
}

func (q *Queue) startBound() {
	if q.bound == nil {
		q.bound = &fair.Bound{}
	}
}

func (q *Queue) length() int { return q.lines[Client].Len() + q.lines[Background].Len() }

// clientsAhead returns the number of clients' calls that wait or run.
func (q *Queue) clientsAhead() int {
	if q.running && q.class == Client {
		return q.lines[Client].Len() + 1
	}
	return q.lines[Client].Len()
}

func (q *Queue) addClient(c *Call) {
	if q.clientsAhead() == 0 {
		q.advanced = c.queued
	}
	c.queue = q
	q.clients.Add(1)
	if q.awaited != nil {
		close(q.awaited)
		q.awaited = nil
	}
}

// admits reports whether a new call may join its line.
func (q *Queue) admits(now time.Time, c *Call) bool {
	if q.bound == nil || !c.sheddable() {
		return true
	}
	// A handler that hangs adds nothing to the measured pace. Expect it to take as long again.
	if _, overloaded := q.bound.Overload(now); overloaded && q.running && !c.Deadline.IsZero() && now.Sub(q.started) > c.Deadline.Sub(now) {
		return false
	}
	return q.bound.Admits(now, c.work(), q.clientsAhead())
}

// refuse counts a refusal, and returns its error.
func (q *Queue) refuse(now time.Time, c *Call) error {
	q.recent.at(now).refused++
	return model.Errorf(model.Overloaded, "the entity is too busy to answer in time: retry later with the same key").
		With("limit", "entities.Delay").Retry(q.bound.Refuse(now, c.work()))
}

// tooLate returns the error for a waiting call that must not start any more, or nil.
func (q *Queue) tooLate(now time.Time, c *Call) error {
	shed := c.sheddable() && q.bound != nil
	switch {
	case c.Abandoned(now):
		// A caller that cancels early has not left because of the delay.
		if shed && (now.Sub(c.queued) >= fair.TargetDelay || q.bound.Late(now, c.queued, c.Deadline)) {
			q.bound.Missed(now, c.work())
			q.recent.at(now).refused++
		}
		return ErrAbandoned()
	case shed && q.bound.Late(now, c.queued, c.Deadline):
		return q.refuse(now, c)
	}
	return nil
}

// Expire refuses the waiting calls that are too late, which a handler that hangs would otherwise keep for good.
func (q *Queue) Expire(now time.Time) {
	var refused []refusal
	q.mu.Lock()
	for class := range q.lines {
		line := &q.lines[class]
		for range line.Len() {
			c := line.Pop()
			if err := q.tooLate(now, c); err != nil {
				refused = append(refused, refusal{c, err})
			} else {
				line.Push(c)
			}
		}
	}
	q.mu.Unlock()
	refuseAll(refused)
}

// Len returns the number of calls that wait.
func (q *Queue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.length()
}

// Notify reports whether the activation must be told that calls wait, because it has no unread notification.
func (q *Queue) Notify() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	notify := !q.notified && q.length() > 0
	q.notified = q.notified || notify
	return notify
}

// Notified records that the activation has read its notification, and reports which classes have calls.
func (q *Queue) Notified() [Classes]bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.notified = false
	return [Classes]bool{q.lines[Client].Len() > 0, q.lines[Background].Len() > 0}
}

// Start removes the oldest call of a class that can still be answered in time, and refuses those before it. It
// returns nil if there is none. Otherwise Finish or PutBack must follow.
func (q *Queue) Start(now time.Time, class Class) (next *Call) {
	var refused []refusal
	q.mu.Lock()
	for next == nil && q.lines[class].Len() > 0 {
		c := q.lines[class].Pop()
		if err := q.tooLate(now, c); err != nil {
			refused = append(refused, refusal{c, err})
			continue
		}
		next, q.running, q.class, q.started = c, true, class, now
		if q.bound != nil {
			c.started = now
		}
	}
	q.mu.Unlock()
	refuseAll(refused)
	return next
}

// Finish records that the entity is free again. The call itself may still wait for its commit.
func (q *Queue) Finish(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = false
	recent, took := q.recent.at(now), now.Sub(q.started)
	recent.calls++
	recent.busy += float32(took.Seconds())
	if q.class == Client {
		if q.bound != nil {
			q.bound.Served(1, max(took, now.Sub(q.advanced)), max(took, time.Duration(q.latency.Load())))
		}
		q.advanced = now
	}
}

// PutBack returns a call that could not start to the front of its line.
func (q *Queue) PutBack(c *Call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.startBound()
	q.running, c.started = false, time.Time{}
	q.lines[c.Class].PushFront(c)
}

// Remove takes a call out of the front of its line, and reports whether it was there.
func (q *Queue) Remove(c *Call) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	first := q.lines[c.Class].Peek(1)
	if len(first) == 0 || first[0] != c {
		return false
	}
	q.lines[c.Class].Pop()
	return true
}

// Requeue adds a call that has more work to do to the end of its line.
func (q *Queue) Requeue(c *Call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lines[c.Class].Push(c)
}

// MoveToFront lets the chosen calls of a class pass the others. Both keep their order.
func (q *Queue) MoveToFront(class Class, chosen func(*Call) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	line := &q.lines[class]
	var others []*Call
	for range line.Len() {
		if c := line.Pop(); chosen(c) {
			line.Push(c)
		} else {
			others = append(others, c)
		}
	}
	for _, c := range others {
		line.Push(c)
	}
}

// Drain removes and returns all calls.
func (q *Queue) Drain() (calls []*Call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running, q.notified = false, false
	for class := range q.lines {
		for q.lines[class].Len() > 0 {
			calls = append(calls, q.lines[class].Pop())
		}
	}
	return calls
}

// Peek returns the oldest calls of a class, at most limit of them. The caller may only read their Work.
func (q *Queue) Peek(class Class, limit int) []*Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.lines[class].Peek(limit)
}

// ClientWaits reports whether a client waits for the entity's answer.
func (q *Queue) ClientWaits() bool { return q.clients.Load() > 0 }

// Awaited returns a channel that is closed once a client waits for the entity's answer.
func (q *Queue) Awaited() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	awaited := make(chan struct{})
	if q.ClientWaits() {
		close(awaited)
	} else {
		q.awaited = awaited
	}
	return awaited
}

// leave stops counting a client's call.
func (q *Queue) leave(c *Call) {
	q.clients.Add(-1)
	if !c.started.IsZero() {
		q.latency.Store(int64(time.Since(c.started)))
	}
	c.queue, c.started = nil, time.Time{}
}
