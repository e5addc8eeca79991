package testutil

import (
	"context"
	"sync"
	"time"

	recordv1 "writ/proto/writ/record/v1"
)

// [Leadership] is the actors.Leadership that tests use in place of a real replica's.
//
// It only queues proposals. Its owner decides when and how they are committed: the runtime's tests hold and fail them,
// entitytest orders them by its scheduler, and the simulation sends them through Raft.

// LeadershipEpoch is the epoch of every fake leadership.
const LeadershipEpoch = 1

// Proposal is a queued record or barrier. Whoever takes it must call Done exactly once.
type Proposal struct {
	Record *recordv1.Record // nil for a barrier
	Done   func(error)
	// At is when the proposal was made, measured from the start of the leadership.
	At time.Duration
}

// Leadership implements actors.Leadership.
type Leadership struct {
	term    uint64
	logTime int64
	began   time.Time
	queued  func()
	ctx     context.Context //nolint:containedctx // a leadership is a lifetime
	cancel  context.CancelFunc

	mu     sync.Mutex
	queue  []Proposal
	closed error
}

// NewLeadership returns a leadership whose log time starts at logTime. The given function is called each time a
// proposal has been queued.
func NewLeadership(term uint64, logTime int64, queued func()) *Leadership {
	ctx, cancel := context.WithCancel(context.Background())
	return &Leadership{term: term, logTime: logTime, began: time.Now(), queued: queued, ctx: ctx, cancel: cancel}
}

// Context ends at Cancel.
func (l *Leadership) Context() context.Context { return l.ctx }

// Epoch is always [LeadershipEpoch].
func (l *Leadership) Epoch() uint64 { return LeadershipEpoch }

// Term is the term given to New.
func (l *Leadership) Term() uint64 { return l.term }

// LogTime returns the initial log time plus the time since New. That time is virtual under testing/synctest.
func (l *Leadership) LogTime() int64 { return l.logTime + int64(time.Since(l.began)) }

// Load counts the queued proposals.
func (l *Leadership) Load() (records, bytes int) { return l.Len(), 0 }

// Propose queues a record.
func (l *Leadership) Propose(rec *recordv1.Record, done func(error)) {
	rec.Epoch, rec.Term = LeadershipEpoch, l.term
	l.add(rec, done)
}

// ProposeWithin ignores the delay, and calls Propose.
func (l *Leadership) ProposeWithin(_ time.Duration, rec *recordv1.Record, done func(error)) {
	l.Propose(rec, done)
}

// Barrier queues a barrier.
func (l *Leadership) Barrier(done func(error)) { l.add(nil, done) }

func (l *Leadership) add(rec *recordv1.Record, done func(error)) {
	l.mu.Lock()
	closed := l.closed
	if closed == nil {
		l.queue = append(l.queue, Proposal{rec, done, time.Since(l.began)})
	}
	l.mu.Unlock()
	if closed != nil {
		done(closed)
		return
	}
	l.queued()
}

// Len is the number of queued proposals.
func (l *Leadership) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue)
}

// Take removes and returns the queued proposals, except those for which hold is true. hold may be nil.
func (l *Leadership) Take(hold func(*recordv1.Record) bool) (taken []Proposal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.queue
	l.queue = nil
	for _, p := range all {
		if hold != nil && hold(p.Record) {
			l.queue = append(l.queue, p)
		} else {
			taken = append(taken, p)
		}
	}
	return taken
}

// Cancel ends the context that [Leadership.Context] returns. Pending proposals do not fail, and new ones are
// still queued.
func (l *Leadership) Cancel() { l.cancel() }

// Close fails the queued proposals with err, in order. Any later proposal fails with err immediately.
func (l *Leadership) Close(err error) {
	for {
		l.mu.Lock()
		batch := l.queue
		l.queue = nil
		if len(batch) == 0 {
			l.closed = err
		}
		l.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		for _, p := range batch {
			p.Done(err)
		}
	}
}
