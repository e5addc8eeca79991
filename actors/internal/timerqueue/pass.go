package timerqueue

import (
	"math"
	"slices"
	"time"

	"writ/actors/internal/admission"
	"writ/base/model"
	"writ/base/record"
)

// pass fires some of the due timers, earliest first, one page at a time. It can run again once it has ended.
type pass struct {
	wants filter
	// task is the name under which the node's scheduler paces a backlog, or "" if the pass is never paced.
	task string

	running  bool
	began    time.Time
	position record.Position
	// through is the position at which the pass ends, or nil.
	through *record.Position
	held    held
	firing  int // without the timers of slow entities
	// stalled is set while the pass waits for firing timers to finish.
	stalled   bool
	stalledAt time.Time

	gaps gaps
	// earliestSet is the earliest time of the wanted timers that were set since the latest read began.
	earliestSet int64

	// backlog is nil unless this run has found one. step is nil unless the latest page is paced.
	backlog *backlog
	step    *step
}

// filter selects timers. Any goroutine may call it.
type filter func(model.Ref, record.TimerRole) bool

func byRole(wanted func(record.TimerRole) bool) filter {
	return func(_ model.Ref, role record.TimerRole) bool { return wanted(role) }
}

// timerSet notes that a commit has set a wanted timer. One that belongs to the next wave does not count as load.
func (p *pass) timerSet(at int64, nextWave bool) {
	p.earliestSet = min(p.earliestSet, at)
	if p.backlog != nil && !nextWave {
		p.backlog.set.Add(1)
	}
}

func (t *Queue) begin(p *pass) {
	p.running = true
	p.began = time.Now()
	p.position = record.Position{}
	p.held = held{}
	t.readPage(p)
}

// pageSize returns the number of timers to read at once, which is half of those that fit into memory.
func (t *Queue) pageSize() int {
	return int(max(1, min(t.Memory()/firingShare, maxFiringBytes)/firingBytes/2))
}

// readOn reads a pass's next page in another goroutine. If too many timers are firing, it stalls the pass instead.
func (t *Queue) readOn(p *pass) {
	p.stalled = p.firing > t.pageSize()
	if p.stalled {
		p.stalledAt = time.Now()
		return
	}
	t.readPage(p)
}

func (t *Queue) readPage(p *pass) {
	next := &page{
		inTerm: inTerm{t.Leadership}, of: p, limit: t.pageSize(), backlog: p.backlog, step: p.step,
		store: t.Store, tasks: t.cfg.Tasks, wants: p.wants, position: p.position, gaps: p.gaps.before(p.earliestSet),
		long: time.Since(p.began) >= slowTimers, overtakes: p == t.urgent,
	}
	p.earliestSet = math.MaxInt64
	t.system.Go(func() {
		next.err = t.read(next)
		t.tell(next)
	})
}

// pageRead fires a page of due timers, and then continues or ends its pass.
func (t *Queue) pageRead(read *page, route func(*admission.Call)) {
	p := read.of
	if !slices.Contains(slices.Collect(t.passes), p) {
		return
	}
	p.position = read.position
	p.gaps = read.gaps
	p.backlog = read.backlog
	p.step = read.step
	t.sawFinished = t.sawFinished || read.sawFinished
	if read.err != nil {
		t.cfg.LogReadError("cannot read timers", read.err, t.attr())
		t.arm(t.cfg.Clock().Add(retryTimer).UnixNano())
		t.sawFinished = t.sawFinished || p == t.finished
		t.end(p)
		return
	}
	if p == t.main {
		t.compareSchedules(route)
		t.arm(read.next)
		t.cfg.Tasks.FellDue(timersTask, read.created)
		if read.backlog != nil && !read.backlog.hasGrown() { // a wave must not leave a high rate behind
			t.cfg.Tasks.Created(timersTask, read.created)
		}
	}
	for _, due := range read.due {
		t.fire(p, due, route)
	}
	if !read.more || p.through != nil && !p.position.Before(*p.through) {
		t.end(p)
		return
	}
	if p == t.main {
		t.noteCrowd(read.due)
		t.planPoll()
	}
	if p.backlog != nil {
		t.reportLag(p, max(1, time.Duration(t.cfg.Clock().UnixNano()-p.position.At)))
	}
	if p == t.finished && t.main.backlog != nil {
		p.running = false
		return
	}
	t.readOn(p)
}

func (t *Queue) end(p *pass) {
	if p.backlog != nil {
		t.reportLag(p, 0)
	}
	p.running = false
	p.backlog = nil
	p.step = nil
	if p == t.main {
		t.conclude()
	}
}

func (t *Queue) reportLag(p *pass, lag time.Duration) {
	if p == t.main || p == t.finished {
		t.cfg.Tasks.ReportLag(p.task, t.Number, lag)
	}
}
