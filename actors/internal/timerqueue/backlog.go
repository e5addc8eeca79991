package timerqueue

import (
	"slices"
	"sync/atomic"
	"time"

	"writ/internal/base/task"
	"writ/internal/base/timerrole"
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

// backlog lets a pass that is paced keep up with a steady load. For each timer that falls due meanwhile, it fires one
// without a pause. If it falls behind even so, it does that only for as many as are also being set.
//
// Only the goroutine that reads the pass's page uses it, except for the atomic fields.
type backlog struct {
	// firstLag is the lag at the time "since".
	firstLag, since int64
	// counted is the time up to which timers have earned their credit.
	counted int64
	credit  int
	// set counts the commits that have set timers, less the credit that they have earned.
	set atomic.Int64
	// stateBytes sums the states whose timers have finished since the latest step began to wait.
	stateBytes atomic.Int64
}

func newBacklog(now int64, at timerrole.Position) *backlog {
	return &backlog{firstLag: now - at.At, since: now, counted: now}
}

// earn adds the credit for the timers that have fallen due.
func (b *backlog) earn(s *search, now int64) {
	earned := s.count(timerrole.Position{At: b.counted + 1}, now)
	b.counted = now
	if now-b.since > int64(slipMemory) {
		b.firstLag = now - s.position.At
		b.since = now
	}
	if now-s.position.At-b.firstLag > int64(maxSlip) {
		set := min(int(b.set.Swap(0)), waveSize)
		earned = min(earned, set)
		b.set.Add(int64(set - earned))
	}
	b.credit = min(b.credit+earned, waveSize)
}

// count returns the number of wanted timers after a position that are due, up to waveSize.
func (s *search) count(after timerrole.Position, until int64) int {
	ahead := search{store: s.store, wants: s.wants, position: after, gaps: slices.Clone(s.gaps)}
	found, _ := ahead.find(until, waveSize) // the pass reports an error when it comes there
	return len(found)
}

// pace sets the size of a backlog's next page, and makes it a step unless its credit covers it.
func (t *Queue) pace(p *page, now int64) {
	b := p.backlog
	b.earn(&p.search, now)
	batch := min(p.limit, t.cfg.Tasks.Batch(p.of.task, pacedBatch))
	p.step = &step{of: b, began: time.Now(), free: b.credit >= batch || !t.cfg.Tasks.Busy()}
	p.limit = min(p.limit, max(batch, b.credit))
	p.step.ended = make(chan struct{}, p.limit)
	if p.step.free {
		b.credit = max(0, b.credit-p.limit)
	}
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
