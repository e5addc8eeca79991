package entitytest

import (
	"cmp"
	"slices"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/format"
	"writ/base/model"
	"writ/base/testutil"
	recordv1 "writ/proto/writ/record/v1"
)

const epoch = testutil.LeadershipEpoch

// leadership is a fake actors.Leadership. The records that are proposed to it stay queued until the scheduler
// commits them.
type leadership struct{ *testutil.Leadership }

type proposal struct {
	testutil.Proposal
	commitResult error
}

// Load always returns zero, so that the runtime never refuses work as overloaded. Queued records are no sign
// of load here: they only wait for the test's scheduler to commit them.
func (l *leadership) Load() (records, bytes int) { return 0, 0 }

func (l *leadership) take() (round []*proposal) {
	for _, p := range l.Take(nil) {
		round = append(round, &proposal{Proposal: p})
	}
	return round
}

// end cancels the leadership, and fails the given proposals and all queued ones with an unknown outcome.
// Failing a proposal can make an actor propose again, so end repeats this until none is left.
func (l *leadership) end(round []*proposal) {
	l.Cancel()
	for {
		synctest.Wait()
		round = append(round, l.take()...)
		if len(round) == 0 {
			return
		}
		for _, p := range round {
			p.Done(entity.Errorf(entity.OutcomeUnknown, "the node has crashed"))
		}
		round = nil
	}
}

// owner names the actor that made the proposal. Sorting by it gives concurrent proposals a repeatable order.
func (p *proposal) owner() string {
	if lane := p.Record.GetLane(); lane != nil {
		return "lane " + model.RefOf(lane.GetSource()).String() + model.RefOf(lane.GetDestination()).String()
	}
	if p.Record.GetReindex() != nil {
		return "index"
	}
	return model.RefOf(p.Record.GetCommit().GetEntity()).String()
}

// commit applies the pending proposals, unless the node crashes first. It reports whether there were any.
func (w *World) commit() bool {
	n := w.node.Load()
	if n == nil {
		return false
	}
	round := n.leadership.take()
	for _, p := range slices.SortedStableFunc(slices.Values(round), func(a, b *proposal) int { return cmp.Compare(a.owner(), b.owner()) }) {
		if p.Record == nil {
			continue
		}
		if w.crashes(round, "before the commit of: "+w.runLog.describe(p.Record)) {
			return true
		}
		p.commitResult = w.apply(n.leadership, p.Record)
		synctest.Wait() // let the watchers of the store run
		if w.crashes(round, "after that commit, before it was acknowledged") {
			return true
		}
	}
	// Tell each actor the results of its proposals, in order. Tell the relays (the actors that deliver
	// events) first. An entity notifies its relay when it learns of a commit, and that notification would
	// otherwise race with the result of the relay's own proposal.
	for _, relays := range []bool{true, false} {
		for _, p := range round {
			if (p.Record.GetLane() != nil) == relays {
				p.Done(p.commitResult)
				synctest.Wait()
			}
		}
	}
	return len(round) > 0
}

// crashes decides whether to simulate a crash. If so, it crashes and restarts the node, and returns true. It
// is called at each commit boundary (just before and just after a record is applied), and counts the
// boundaries. The run's seed determines at which of them the node crashes. In a run with random crashes, they
// become rarer over time, so that a long test makes progress.
func (w *World) crashes(round []*proposal, where string) bool {
	w.boundaries++
	crash := w.boundaries == w.seed
	if random := w.scheduler.random; random != nil {
		crash = random.Uint64N(20+w.boundaries) < 2
	}
	if crash {
		w.runLog.note("CRASH " + where)
		w.stop(round)
		if err := w.start(); err != nil {
			w.runLog.fault(err.Error())
		}
	}
	return crash
}

// apply applies a record to the store as a separate log entry.
func (w *World) apply(l *leadership, rec *recordv1.Record) error {
	rec.Epoch = epoch
	if rec.GetTermStart() == nil {
		rec.Term = l.Term()
	}
	entry, err := proto.Marshal(&recordv1.Entry{Format: format.Max, LogTime: l.LogTime(), Records: []*recordv1.Record{rec}})
	var results []error
	if err == nil {
		results, err = w.store.Apply(w.index.Add(1), l.Term(), entry)
	}
	if err != nil {
		w.runLog.fault("the store has failed: " + err.Error())
		return err
	}
	if results[0] == nil && rec.GetCommit() != nil {
		w.runLog.committed(rec)
		w.noteRequests(rec.GetCommit())
	}
	return results[0]
}
