package sim_test

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/base/testutil"
	recordv1 "writ/proto/writ/record/v1"
)

// inFlight is how many entries of a leadership may be on their way at once.
const inFlight = 2

// errBusy is a refusal that leaves the leadership as it is.
var errBusy = entity.Errorf(entity.NotExecuted, "not proposed: the log is busy")

// leadership is the right to lead as a runtime sees it: the contract of
// persistence/replica over the real core.
type leadership struct {
	*testutil.Leadership
	peer *peer
	dice *rand.Rand

	more chan struct{}
	sent chan *flight
	over chan struct{} // everything is answered

	mu    sync.Mutex
	cause error // of what is left when the leadership ends
}

// order is the one in which an entry has what was proposed at one instant: by entity,
// an entity's decisions before its relay's lanes. Whose goroutine came first is Go's
// choice, and would make another history of a seed.
func order(a, b testutil.Proposal) int {
	lane := func(p testutil.Proposal) int {
		if p.Record.GetLane() != nil {
			return 1
		}
		return 0
	}
	name := func(r *recordv1.Ref) string { return r.GetKind() + "/" + r.GetId() }
	of := func(p testutil.Proposal) string {
		return name(cmp.Or(p.Record.GetCommit().GetEntity(), p.Record.GetLane().GetSource()))
	}
	to := func(p testutil.Proposal) string { return name(p.Record.GetLane().GetDestination()) }
	return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(of(a), of(b)), cmp.Compare(lane(a), lane(b)), cmp.Compare(to(a), to(b)))
}

// flight is an entry on its way.
type flight struct {
	batch   []testutil.Proposal
	landed  chan struct{}
	results []error
	err     error
}

func newLeadership(p *peer, term uint64) *leadership {
	l := &leadership{
		peer: p,
		dice: p.world.dice("lease %d %d", p.shard, term), more: make(chan struct{}, 1),
		sent: make(chan *flight, inFlight-1), over: make(chan struct{}),
	}
	l.Leadership = testutil.NewLeadership(term, p.store.Meta().GetLogTime(), func() {
		select {
		case l.more <- struct{}{}:
		default:
		}
	})
	return l
}

func (l *leadership) end(cause error) {
	l.mu.Lock()
	if l.cause == nil {
		l.cause = cause
	}
	l.mu.Unlock()
	l.Cancel()
}

// run proposes batch after batch until the leadership ends.
func (l *leadership) run() {
	defer close(l.sent)
	for {
		select {
		case <-l.more:
		case <-l.Context().Done():
		}
		if isClosed(l.Context().Done()) {
			return // whatever else is ready: Go would choose
		}
		if l.Len() == 0 {
			continue // what has rung was taken along with the batch before
		}
		// Where two things are ready at once Go chooses one: what ends the leadership must
		// end it at that instant whatever is chosen.
		wait(l.Context().Done(), 100*time.Microsecond+l.peer.world.span(l.dice, 1500*time.Microsecond))
		batch := l.Take(nil)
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

func (l *leadership) launch(batch []testutil.Proposal) *flight {
	var records []*recordv1.Record
	for _, p := range batch {
		if p.Record != nil {
			records = append(records, p.Record)
		}
	}
	f := &flight{batch: batch, landed: make(chan struct{})}
	var data []byte // barriers alone are a read
	if len(records) > 0 {
		data = encode(l.LogTime(), records...)
	}
	l.peer.do(func() {
		l.peer.propose(l.Term(), data, func(results []error, err error) {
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
			if f.err == nil && p.Record != nil {
				p.Done(f.results[0])
				f.results = f.results[1:]
			} else if f.err == nil {
				p.Done(l.peer.store.CheckSeal())
			} else {
				p.Done(f.err)
			}
		}
	}
	l.mu.Lock()
	cause := l.cause
	l.mu.Unlock()
	l.Close(cause)
}
