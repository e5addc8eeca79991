package sim_test

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// inFlight is how many entries of a leadership may be on their way at once.
const inFlight = 2

// errBusy is a refusal that leaves the leadership as it is.
var errBusy = entity.Errorf(entity.NotExecuted, "not proposed: the log is busy")

// leadership is the right to lead as a runtime sees it: the contract of
// persistence/replica over the real core.
type leadership struct {
	peer  *peer
	term  uint64
	base  int64
	began time.Time
	dice  *rand.Rand

	ctx    context.Context //nolint:containedctx // it is the leadership: see Context
	cancel context.CancelFunc
	more   chan struct{}
	sent   chan *flight
	over   chan struct{} // everything is answered

	mu      sync.Mutex
	queue   []proposed
	verdict error // of what is left when the leadership ends
	done    bool
}

type proposed struct {
	rec  *recordv1.Record // nil: a barrier
	done func(error)
	at   time.Duration // of the leadership
}

// order is the one in which an entry has what was proposed at one instant: by entity,
// an entity's decisions before its relay's lanes. Whose goroutine came first is Go's
// choice, and would make another history of a seed.
func order(a, b proposed) int {
	lane := func(p proposed) int {
		if p.rec.GetLane() != nil {
			return 1
		}
		return 0
	}
	name := func(r *recordv1.Ref) string { return r.GetKind() + "/" + r.GetId() }
	of := func(p proposed) string {
		return name(cmp.Or(p.rec.GetCommit().GetEntity(), p.rec.GetLane().GetSource()))
	}
	to := func(p proposed) string { return name(p.rec.GetLane().GetDestination()) }
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(of(a), of(b)), cmp.Compare(lane(a), lane(b)), cmp.Compare(to(a), to(b)))
}

// flight is an entry on its way.
type flight struct {
	batch   []proposed
	landed  chan struct{}
	results []error
	err     error
}

func newLeadership(p *peer, term uint64) *leadership {
	l := &leadership{
		peer: p, term: term, base: p.store.Meta().GetLogTime(), began: time.Now(),
		dice: p.world.dice("lease %d %d", p.shard, term), more: make(chan struct{}, 1),
		sent: make(chan *flight, inFlight-1), over: make(chan struct{}),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

func (l *leadership) Context() context.Context { return l.ctx }
func (l *leadership) Epoch() uint64            { return 1 }
func (l *leadership) Term() uint64             { return l.term }
func (l *leadership) LogTime() int64           { return l.base + int64(time.Since(l.began)) }

func (l *leadership) Load() (records, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue), 0
}

func (l *leadership) Propose(rec *recordv1.Record, done func(error)) {
	rec.Epoch, rec.Term = 1, l.term
	l.add(proposed{rec, done, time.Since(l.began)})
}

func (l *leadership) ProposeWithin(_ time.Duration, rec *recordv1.Record, done func(error)) {
	l.Propose(rec, done)
}

func (l *leadership) Barrier(done func(error)) { l.add(proposed{nil, done, time.Since(l.began)}) }

func (l *leadership) add(p proposed) {
	l.mu.Lock()
	if l.done {
		verdict := l.verdict
		l.mu.Unlock()
		p.done(verdict)
		return
	}
	l.queue = append(l.queue, p)
	l.mu.Unlock()
	select {
	case l.more <- struct{}{}:
	default:
	}
}

func (l *leadership) end(verdict error) {
	l.mu.Lock()
	if l.verdict == nil {
		l.verdict = verdict
	}
	l.mu.Unlock()
	l.cancel()
}

// run proposes batch after batch until the leadership ends.
func (l *leadership) run() {
	defer close(l.sent)
	for {
		select {
		case <-l.more:
		case <-l.ctx.Done():
		}
		if isClosed(l.ctx.Done()) {
			return // whatever else is ready: Go would choose
		}
		if l.empty() {
			continue // what has rung was taken along with the batch before
		}
		// Where two things are ready at once Go chooses one: what ends the leadership must
		// end it at that instant whatever is chosen.
		wait(l.ctx.Done(), 100*time.Microsecond+l.peer.world.span(l.dice, 1500*time.Microsecond))
		l.mu.Lock()
		batch := l.queue
		l.queue = nil
		l.mu.Unlock()
		often := 15
		if l.peer.world.busy {
			often = 3
		}
		if l.peer.world.lucky(l.dice, often) {
			// A processor that has other things to do: terms pass meanwhile.
			wait(l.peer.closed, l.peer.world.span(l.dice, 300*time.Millisecond))
		}
		slices.SortStableFunc(batch, order)
		if len(batch) > 0 {
			l.sent <- l.launch(batch)
		}
	}
}

func (l *leadership) empty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue) == 0
}

func (l *leadership) launch(batch []proposed) *flight {
	var records []*recordv1.Record
	for _, p := range batch {
		if p.rec != nil {
			records = append(records, p.rec)
		}
	}
	f := &flight{batch: batch, landed: make(chan struct{})}
	var data []byte // barriers alone are a read
	if len(records) > 0 {
		data = encode(l.LogTime(), records...)
	}
	l.peer.do(func() {
		l.peer.propose(l.term, data, func(results []error, err error) {
			f.results, f.err = results, err
			close(f.landed)
		})
	})
	return f
}

// settle answers batch after batch, then what is left in the queue.
func (l *leadership) settle() {
	defer close(l.over)
	for f := range l.sent {
		select {
		case <-f.landed:
		case <-l.peer.over:
			// The last thing that the peer did may have been to answer.
			if !isClosed(f.landed) {
				f.err = entity.Errorf(entity.OutcomeUnknown, "the process has ended")
			}
		}
		if f.err != nil && !errors.Is(f.err, errBusy) {
			l.end(entity.Errorf(entity.NotExecuted, "the leadership is lost"))
		}
		for _, p := range f.batch {
			if f.err == nil && p.rec != nil {
				p.done(f.results[0])
				f.results = f.results[1:]
			} else {
				p.done(f.err)
			}
		}
	}
	for {
		l.mu.Lock()
		batch, verdict := l.queue, l.verdict
		l.queue = nil
		l.done = len(batch) == 0
		l.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		for _, p := range batch {
			p.done(verdict)
		}
	}
}
