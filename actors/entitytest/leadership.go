package entitytest

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/format"
	"writ/internal/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

const epoch = 1

// leadership is an actors.Lease whose records wait for the scheduler.
type leadership struct {
	world  *World
	term   uint64
	life   context.Context //nolint:containedctx // a leadership is a lifetime
	cancel context.CancelFunc

	mu    sync.Mutex
	queue []*proposal
}

type proposal struct {
	record       *recordv1.Record // nil: a barrier
	done         func(error)
	commitResult error
}

func (l *leadership) Context() context.Context   { return l.life }
func (l *leadership) Epoch() uint64              { return epoch }
func (l *leadership) Term() uint64               { return l.term }
func (l *leadership) LogTime() int64             { return int64(time.Since(l.world.began)) }
func (l *leadership) Load() (records, bytes int) { return 0, 0 }
func (l *leadership) Barrier(done func(error))   { l.Propose(nil, done) }

func (l *leadership) ProposeWithin(_ time.Duration, rec *recordv1.Record, done func(error)) {
	l.Propose(rec, done)
}

func (l *leadership) Propose(rec *recordv1.Record, done func(error)) {
	l.mu.Lock()
	l.queue = append(l.queue, &proposal{record: rec, done: done})
	l.mu.Unlock()
	l.world.scheduler.poke()
}

func (l *leadership) take() (round []*proposal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	round, l.queue = l.queue, nil
	return round
}

// end leaves the fate of a round unknown, and of whatever is proposed because of that.
func (l *leadership) end(round []*proposal) {
	l.cancel()
	for {
		synctest.Wait()
		if round = append(round, l.take()...); len(round) == 0 {
			return
		}
		for _, p := range round {
			p.done(entity.Errorf(entity.OutcomeUnknown, "the node has crashed"))
		}
		round = nil
	}
}

// owner orders the records of actors that have run at the same time.
func (p *proposal) owner() string {
	if lane := p.record.GetLane(); lane != nil {
		return "lane " + protoref.Entity(lane.GetSource()).String() + protoref.Entity(lane.GetDestination()).String()
	}
	if p.record.GetReindex() != nil {
		return "index"
	}
	return protoref.Entity(p.record.GetCommit().GetEntity()).String()
}

// commit applies what has been proposed, unless the node crashes, and reports whether there
// was anything.
func (w *World) commit() bool {
	n := w.node.Load()
	if n == nil {
		return false
	}
	round := n.leadership.take()
	for _, p := range slices.SortedStableFunc(slices.Values(round), func(a, b *proposal) int { return cmp.Compare(a.owner(), b.owner()) }) {
		if p.record == nil {
			continue
		}
		if w.crashes(round, "before the commit of: "+w.journal.describe(p.record)) {
			return true
		}
		p.commitResult = w.apply(n.leadership, p.record)
		synctest.Wait() // for those who watch the store
		if w.crashes(round, "after that commit, before anybody has heard of it") {
			return true
		}
	}
	// Each actor hears its verdicts in order. Relays hear first, so that theirs do not race
	// with what their entities tell them.
	for _, relays := range []bool{true, false} {
		for _, p := range round {
			if (p.record.GetLane() != nil) == relays {
				p.done(p.commitResult)
				synctest.Wait()
			}
		}
	}
	return len(round) > 0
}

// crashes passes a boundary. Random crashes become rarer, so that a long test gets on.
func (w *World) crashes(round []*proposal, where string) bool {
	w.boundaries++
	crash := w.boundaries == w.seed
	if random := w.scheduler.random; random != nil {
		crash = random.Uint64N(20+w.boundaries) < 2
	}
	if crash {
		w.journal.note("CRASH " + where)
		w.stop(round)
		if err := w.start(); err != nil {
			w.journal.fault(err.Error())
		}
	}
	return crash
}

// apply gives a record a log entry of its own.
func (w *World) apply(l *leadership, rec *recordv1.Record) error {
	if rec.Epoch = epoch; rec.GetTermStart() == nil {
		rec.Term = l.term
	}
	entry, err := proto.Marshal(&recordv1.Entry{Format: format.Max, LogTime: l.LogTime(), Records: []*recordv1.Record{rec}})
	var verdicts []error
	if err == nil {
		verdicts, err = w.store.Apply(w.index.Add(1), l.term, entry)
	}
	if err != nil {
		w.journal.fault("the store has failed: " + err.Error())
		return err
	}
	if verdicts[0] == nil && rec.GetCommit() != nil {
		w.journal.committed(rec)
	}
	return verdicts[0]
}
