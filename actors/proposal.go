package actors

import (
	"time"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// proposal is one thing that an activation waits for: a commit or a barrier. An
// activation's proposals form a queue; their results arrive in order.
type proposal struct {
	commit *recordv1.Commit // nil for a barrier
	after  snapshot         // what a commit leads to
	timers *timerChanges    // nil: none
	// then are the answers that wait for the commit result, in order.
	then []func(error)
	next *proposal
	key  keyID // under which it is in flight, if any

	err     error // written by the leadership before it hands the proposal back
	settled bool
}

// queue holds an activation's proposals, oldest first.
type queue struct{ first, last *proposal }

func (q *queue) empty() bool { return q.first == nil }

func (q *queue) push(p *proposal) {
	if q.last == nil {
		q.first = p
	} else {
		q.last.next = p
	}
	q.last = p
}

// pop takes the first proposal if its commit result is in.
func (q *queue) pop() *proposal {
	p := q.first
	if p == nil || !p.settled {
		return nil
	}
	q.first = p.next
	if q.first == nil {
		q.last = nil
	}
	return p
}

// propose sends a record to the log and goes on. The proposal comes back as a
// message with its commit result.
func (a *activation) propose(p *proposal) {
	a.proposeShared()
	a.queue.push(p)
	a.handOver(p)
}

// handOver proposes a commit that is in the queue.
func (a *activation) handOver(p *proposal) {
	a.schedulePurge(p.commit)
	a.shard.changes.count(a.half, p.commit)
	rec := &recordv1.Record{Body: &recordv1.Record_Commit{Commit: p.commit}}
	if len(p.commit.GetApplied()) > 0 {
		// No client waits for a handled event, so it can be batched with a
		// later command.
		a.leadership.ProposeWithin(eventBatchDelay, rec, a.commitResult(p))
		return
	}
	a.leadership.Propose(rec, a.commitResult(p))
}

// How long a record that no client waits for may wait for others, to share their
// entry and its sync. The number of entries limits a shard's throughput and its
// clients' latency.
const (
	eventBatchDelay = time.Millisecond
	ackBatchDelay   = 100 * time.Millisecond
)

// barrier calls then once all earlier proposals have their results and
// leadership has been confirmed after the call.
func (a *activation) barrier(then func(error)) {
	a.proposeShared()
	p := &proposal{then: []func(error){then}}
	a.queue.push(p)
	a.leadership.Barrier(a.commitResult(p))
}

// settled calls then once all earlier proposals have their results.
func (a *activation) settled(then func(error)) {
	if a.queue.empty() {
		then(nil)
		return
	}
	a.queue.last.then = append(a.queue.last.then, then)
}

func (a *activation) commitResult(p *proposal) func(error) {
	rt, self := a.rt, a.self
	return func(err error) {
		p.err = err
		rt.send(self, p)
	}
}

// settle records a commit result and concludes, in order, all proposals that
// have one.
func (a *activation) settle(p *proposal) {
	p.settled = true
	for {
		p := a.queue.pop()
		if p == nil {
			break
		}
		a.conclude(p)
	}
	if a.queue.empty() { // idle entities are many: keep nothing that is empty
		a.keys.clear()
		a.sources, a.timers, a.entries = nil, nil, nil
	}
}

// conclude acts on a commit result. A successful commit becomes the committed
// state; a failed one also fails all later proposals.
func (a *activation) conclude(p *proposal) {
	err := p.err
	switch {
	case p.commit == nil:
		if err == nil && a.failure != nil {
			err = errEarlier()
		}
	case err == nil && a.failure == nil:
		a.committed = p.after
		a.committedKey(p)
		a.committedMarks(p.commit)
		a.committedRows(p.commit)
		a.committedTimers(p)
		a.committedEntries(p)
		a.committedJournals()
		a.serveWaits()
	default:
		err = a.failed(err)
		a.committedKey(p)
	}
	for _, then := range p.then {
		then(err)
	}
}

// failed is the response to a commit that failed, or that was queued after one.
func (a *activation) failed(err error) error {
	if a.failure == nil {
		a.failure = err
		a.breakOff()
	}
	if entity.ReasonOf(err) == "" { // committed behind one that failed, or no commit result at all
		return entity.Errorf(entity.OutcomeUnknown, "a write of the entity failed to commit: retry with the same key")
	}
	return err
}

// errEarlier is the answer to work that has no record of its own and that
// depends on one that has failed.
func errEarlier() *entity.Error {
	return entity.Errorf(entity.NotExecuted, "the answer depends on an earlier write that failed to commit: retry with the same key")
}

// asNotExecuted converts the result of another record, or of a barrier, into
// the response to work that has no record of its own. That work was not
// executed, whatever happened to the other record.
func asNotExecuted(err error) error {
	if err == nil || entity.ReasonOf(err) == entity.NotExecuted {
		return err
	}
	return errEarlier()
}

// abandon answers everything that waits, without waiting for commit results.
func (a *activation) abandon() {
	for p := a.queue.first; p != nil; p = p.next {
		err := error(errEarlier())
		if p.commit != nil {
			err = entity.Errorf(entity.OutcomeUnknown, "the shard was closed on this node: retry with the same key")
		}
		for _, then := range p.then {
			then(err)
		}
	}
	a.queue = queue{}
	a.keys.clear()
}
