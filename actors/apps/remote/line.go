package remote

import (
	"time"

	"writ/base/fair"
)

const (
	// maxQueued is the deadline of a task whose caller has a later one, or none. Together with
	// workerproto.AnswerTimeout it stays below the ten seconds after which a handler counts as hung.
	maxQueued = 4 * time.Second
	// firstWindow and maxWindow are the initial and the largest value of line.window.
	firstWindow, maxWindow = 8, 512
	// frameWork is how long the handlers of one frame should run. A worker finishes the frames of all nodes before
	// it starts a new one, so this sets how long a command waits behind events.
	frameWork = 8 * time.Millisecond
	// frameTrip takes its place for a worker that does not report its time, and applies to the whole round trip.
	frameTrip = 250 * time.Millisecond
	// clientsExpected is how long after a client's message more of them are expected.
	clientsExpected = 10 * time.Second
)

// line holds the tasks that wait for one worker, either those of clients or those of background work. Kinds and
// tenants take turns in it. The pool's mutex protects it.
type line struct {
	tasks fair.Queue[*task]
	bound fair.Bound
	// window limits the steps (handler calls) in one frame.
	window   int
	answered time.Time // when the worker has last answered a frame of this line
	refused  time.Time // when one of its tasks was last refused
}

func (c *conn) lineOf(t *task) *line {
	if t.awaited == nil {
		return &c.clients
	}
	return &c.background
}

func (l *line) push(t *task) { l.tasks.Insert(t, l.younger(t), t.ref.Kind, t.ref.Tenant) }

// younger returns the number of tasks that a retry passes, because their calls are newer. All nodes share a worker, so
// a line may hold only one or two tasks, and a longer allowance alone would not get an old call in.
func (l *line) younger(t *task) int {
	if t.seniority == 0 {
		return 0
	}
	return l.tasks.Trailing(func(other *task) bool {
		return other.awaited == nil && other.results == nil && other.firstAttempt().After(t.firstAttempt())
	}, t.ref.Kind, t.ref.Tenant)
}

func (t *task) firstAttempt() time.Time { return t.queued.Add(-time.Duration(t.seniority)) }

func (t *task) work() fair.Work {
	return fair.Work{Owner: fair.Owner{Tenant: t.ref.Tenant, Kind: t.ref.Kind}, Deadline: t.deadline, Seniority: t.seniority}
}

// admits reports whether a new task can expect its results in time.
func (l *line) admits(t *task) bool {
	ahead := l.tasks.Ahead(t.ref.Kind, t.ref.Tenant)
	if passed := l.younger(t); passed > 0 {
		ahead -= ahead * passed / l.tasks.Len(t.ref.Kind, t.ref.Tenant)
	}
	return l.bound.Admits(t.queued, t.work(), ahead)
}

// served records that the worker has answered the given numbers of a frame's tasks and steps. It then adjusts the
// window, so that a frame takes between one and two times the target.
func (l *line) served(now time.Time, f *sentFrame, tasks, steps int, took, target time.Duration) {
	l.bound.Served(tasks, min(now.Sub(f.at), now.Sub(l.answered)), now.Sub(f.at))
	l.answered = now
	switch {
	case took > 2*target:
		l.window = max(1, int(time.Duration(steps)*3*target/2/took))
	case tasks < len(f.tasks):
		l.window = max(1, min(l.window/2, tasks))
	case took < target && f.full:
		l.window = min(maxWindow, 2*l.window)
	}
}

// refuse counts the refusal of a task, sets its retry delay, and returns its error. Background work keeps the
// usual delay, because its senders back off by themselves. The caller holds the pool's mutex.
func (c *conn) refuse(now time.Time, t *task) error {
	c.pool.noteBusy(now, t).refused++
	c.lineOf(t).refused = now
	if t.awaited == nil {
		// The caller may have far more time than maxQueued, and its burst must not wait while the worker is idle.
		t.retryAfter = min(c.clients.bound.Refuse(now, t.work()), maxQueued/2)
	}
	return errOverloaded
}

// dropIfLate refuses a queued task that can no longer be answered in time, and reports whether it did. The caller
// holds the pool's mutex.
func (c *conn) dropIfLate(now time.Time, l *line, t *task) bool {
	if !l.bound.Late(now, t.queued, t.deadline) {
		return false
	}
	c.Waiting--
	t.done <- c.refuse(now, t)
	return true
}

// expire refuses the late tasks, which would otherwise wait for as long as the worker is silent.
func (c *conn) expire() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	now := time.Now()
	for _, l := range []*line{&c.clients, &c.background} {
		l.tasks.DeleteFunc(func(t *task) bool { return c.dropIfLate(now, l, t) })
	}
}

// promote moves a background task to the clients' line, because it blocks an entity for which a client waits.
func (c *conn) promote(t *task) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.background.tasks.DeleteFunc(func(other *task) bool { return other == t }) > 0 {
		c.clients.push(t)
		c.signal()
	}
}

// savesFrame reports whether the second frame in flight is kept free for clients. That halves their wait behind
// slow background work, and costs a nearby worker little. The caller holds the pool's mutex.
func (c *conn) savesFrame(now time.Time) bool {
	return len(c.sent) > 0 && c.sent[0].line == &c.background && c.background.window == 1 &&
		c.transit < frameWork && now.Sub(c.clients.answered) < clientsExpected
}

// takeFrame removes the tasks for the next frame from the line whose turn it is. It returns nil if no task waits.
// The caller holds the pool's mutex.
func (c *conn) takeFrame(now time.Time) *sentFrame {
	lines := [2]*line{&c.clients, &c.background}
	if c.latest == &c.clients {
		lines[0], lines[1] = lines[1], lines[0]
	}
	for _, l := range lines {
		if l == &c.background && c.savesFrame(now) {
			continue
		}
		f, steps := sentFrame{line: l, at: now}, 0
		fits := func(t *task) bool {
			return len(f.tasks) == 0 || !f.tasks[0].suspect && !t.suspect && steps+len(t.steps) <= l.window && f.bytes+t.size() <= frameBytes
		}
		for l.tasks.HasReady(fits) {
			t, _ := l.tasks.PopFunc(fits)
			if c.dropIfLate(now, l, t) {
				continue
			}
			if now.Sub(t.queued) >= longWait {
				c.pool.noteBusy(now, t)
			}
			t.offered = min(len(t.steps), l.window)
			f.tasks, steps, f.bytes = append(f.tasks, t), steps+len(t.steps), f.bytes+t.size()
		}
		if len(f.tasks) > 0 {
			c.latest, f.full = l, l.tasks.Len() > 0 || steps >= l.window
			return new(f)
		}
	}
	return nil
}
