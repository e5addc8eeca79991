package timerqueue

import (
	"slices"
	"sync/atomic"
	"time"

	"writ/base/record"
	"writ/base/task"
)

const (
	timersTask = "timers"
	// A pass has a backlog if waveSize more timers are due behind a page, or if it has run for slowTimers.
	waveSize = 1024
	// pacedBatch is the size of a step on an idle node. The scheduler makes it smaller on a busy one.
	pacedBatch = 256
	// maxWaitPerTimer limits how long a step waits for its handlers. A slow worker costs the node nothing meanwhile.
	maxWaitPerTimer = 500 * time.Microsecond
	// maxWaitPerByte extends that for large states, which the node itself must read and write.
	maxWaitPerByte   = 20 * time.Nanosecond
	maxWaitForStates = 50 * time.Millisecond
	// A timer belongs to the next wave if a firing one sets it more than waveGap ahead, as in a monthly billing.
	waveGap = time.Hour
	// maxSlip is how far a backlog may fall further behind before its load no longer counts as one that fits the node.
	maxSlip = 3 * time.Second
	// slipMemory is the time after which a slip is forgiven, since a stall may have caused it.
	slipMemory = 5 * time.Minute
)

// backlog is the state of a pass that is paced. Only the goroutine that holds the pass's page uses it, except for the
// atomic fields.
type backlog struct {
	// firstLag is the lag at the time "since".
	firstLag, since int64
	// counted is the time up to which created has looked at the timers.
	counted int64
	// growth is the number of timers by which the backlog has grown since it was smallest.
	growth int
	// set counts the commits that have set timers, less those that created has reported.
	set atomic.Int64
	// stateBytes sums the states whose timers have finished since the latest step began to wait.
	stateBytes atomic.Int64
}

func newBacklog(now int64, at record.Position) *backlog {
	return &backlog{firstLag: now - at.At, since: now, counted: now}
}

// created returns the steady load since its last call, with which the scheduler keeps pace: the timers that have fallen
// due. If the pass falls behind even so, they may be a wave, and count only as far as new ones are set in their place.
// The lag alone cannot show that, because it also grows while the pass works through timers that were due at one time.
func (b *backlog) created(s *search, now int64) int {
	created := s.count(record.Position{At: b.counted + 1}, now)
	b.counted = now
	grown := b.hasGrown()
	b.growth += created
	if now-b.since > int64(slipMemory) {
		b.firstLag = now - s.position.At
		b.since = now
		b.growth = 0
	}
	if grown && now-s.position.At-b.firstLag > int64(maxSlip) {
		set := min(int(b.set.Swap(0)), waveSize)
		created = min(created, set)
		b.set.Add(int64(set - created))
	}
	return created
}

func (b *backlog) hasGrown() bool { return b.growth > waveSize }

// count returns the number of wanted timers after a position that are due, up to waveSize.
func (s *search) count(after record.Position, until int64) int {
	ahead := search{store: s.store, tasks: s.tasks, wants: s.wants, position: after, gaps: slices.Clone(s.gaps)}
	found, _ := ahead.find(until, waveSize) // the pass reports an error when it comes there
	return len(found)
}

// pace makes a backlog's next page a step, and sets its size.
func (t *Queue) pace(p *page, now int64) {
	p.created = p.backlog.created(&p.search, now)
	p.limit = min(p.limit, t.cfg.Tasks.Batch(p.of.task, pacedBatch))
	p.step = &step{of: p.backlog, began: time.Now(), free: !t.cfg.Tasks.Busy(), ended: make(chan struct{}, p.limit)}
}

// step measures one page of a backlog for the scheduler.
type step struct {
	of    *backlog
	began time.Time
	// free is set if no pause follows.
	free  bool
	fired int
	ended chan struct{}
}

// add counts a timer, and returns the function to call when that has finished. The step may be nil.
func (s *step) add() func(stateBytes int) {
	if s == nil {
		return func(int) {}
	}
	s.fired++
	return func(stateBytes int) {
		s.of.stateBytes.Add(int64(stateBytes))
		task.Signal(s.ended)
	}
}

// await waits for the step's timers, and returns what it has cost.
func (s *step) await() task.Result {
	result := task.Result{Class: task.Due, Items: s.fired}
	s.of.growth = max(s.of.growth-s.fired, 0)
	forStates := min(time.Duration(s.of.stateBytes.Swap(0))*maxWaitPerByte, maxWaitForStates)
	if s.free {
		return result
	}
	patience := time.After(time.Duration(s.fired)*maxWaitPerTimer + forStates)
	for left := s.fired; left > 0; left-- {
		select {
		case <-s.ended:
		case <-patience:
			left = 0
		}
	}
	result.Took = time.Since(s.began)
	return result
}
