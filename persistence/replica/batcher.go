package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"writ/base/fault"
	"writ/base/format"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// These constants limit group commit.
const (
	batchRecords = 1024
	batchBytes   = 1 << 20
	// answerGrace is how long the batcher waits for the results of in-flight
	// entries after leadership is lost, before it reports them as unknown. They
	// may never arrive.
	answerGrace = 100 * time.Millisecond
)

// item is one call of Propose or Barrier. It is a barrier if it has no record.
type item struct {
	record   []byte
	refused  error // set if the record could not be encoded
	done     func(error)
	deferred bool // set if the record waits for others, to share their log entry
}

// batch holds the items that are submitted to Raft together. They become one log entry, or, if all of them
// are barriers, one linearizable read.
type batch struct {
	items   []item
	bytes   int      // the total size of the records; 0 if there are only barriers
	request *request // nil if the batch failed before it was submitted
	err     error

	// rounds.join sets these fields.
	round    *round
	proposed time.Time
	alone    bool // set if the node had no other entry in flight, and had not just been busy
}

// urgent returns the number of items that are not deferred.
func (b *batch) urgent() (n int) {
	for _, it := range b.items {
		if !it.deferred {
			n++
		}
	}
	return n
}

// batcher packs a leader's records into log entries and returns their results. It has two goroutines:
// batcher.propose passes entries to the node's event loop, and batcher.settle waits for the results and makes
// all callbacks. Both exit after leadership is lost.
//
// The queue itself is unbounded: proposers must check [Leadership.Load].
type batcher struct {
	leadership *Leadership
	rounds     *rounds
	submit     func(term uint64, entry []byte) *request

	wake     chan struct{} // signalled when the queue is not empty
	answered chan struct{} // signalled when inFlight has decreased
	inFlight atomic.Int64  // the entries that are proposed and not answered yet
	proposed chan *batch
	drained  chan struct{} // closed when everything queued before the loss of leadership is answered

	mu       sync.Mutex
	queue    []item
	records  int // queued and in flight
	bytes    int
	closed   bool          // set when batcher.settle has ended; batcher.add must then start a goroutine to refuse new items
	draining chan struct{} // closed when the goroutine batcher.drain ends; nil if none is running
	overdue  time.Time     // the earliest time at which a delayed record must be proposed; zero if none is waiting
}

func newBatcher(l *Leadership, shared *rounds, submit func(term uint64, entry []byte) *request) *batcher {
	b := &batcher{
		leadership: l, rounds: shared, submit: submit,
		wake:     make(chan struct{}, 1),
		answered: make(chan struct{}, 1),
		proposed: make(chan *batch, distantEntries),
		drained:  make(chan struct{}),
	}
	go b.propose()
	go b.settle()
	return b
}

// add queues a record, or a barrier if rec is nil. With a positive timeout, the record is delayed so that it
// can share a log entry with later records. If none arrives within the timeout, it is proposed by itself.
func (b *batcher) add(rec *recordv1.Record, done func(error), timeout time.Duration) {
	it := item{done: done, deferred: timeout > 0}
	if rec != nil {
		encoded, err := proto.Marshal(rec)
		if err != nil {
			it.refused = model.Errorf(model.NotExecuted, "record cannot be encoded: %v", err)
		}
		it.record = encoded
	}
	b.mu.Lock()
	if it.refused != nil {
		it.record = nil
	}
	b.queue = append(b.queue, it)
	b.records++
	b.bytes += len(it.record)
	var draining chan struct{}
	if b.closed && b.draining == nil {
		draining = make(chan struct{})
		b.draining = draining
	}
	due := time.Now().Add(timeout)
	call := timeout > 0 && draining == nil && (b.overdue.IsZero() || due.Before(b.overdue))
	if call {
		b.overdue = due
	}
	b.mu.Unlock()
	switch {
	case draining != nil:
		go b.drain(draining)
	case call:
		time.AfterFunc(timeout, b.callOverdue)
	case timeout <= 0:
		syncutil.Signal(b.wake)
	}
}

// callOverdue wakes the proposing goroutine when the timeout of a delayed record has expired.
func (b *batcher) callOverdue() {
	b.mu.Lock()
	b.overdue = time.Time{}
	b.mu.Unlock()
	syncutil.Signal(b.wake)
}

func (b *batcher) load() (records, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records, b.bytes
}

// close waits until everything queued before the call is answered. Call it only
// after leadership is lost.
func (b *batcher) close() {
	<-b.drained
	b.mu.Lock()
	draining := b.draining
	b.mu.Unlock()
	if draining != nil {
		<-draining
	}
}

// propose turns queued items into entries, until leadership is lost.
func (b *batcher) propose() {
	defer close(b.proposed)
	for {
		select {
		case <-b.wake:
		case <-b.leadership.ctx.Done():
			return
		}
		for !b.empty() {
			for int(b.inFlight.Load()) >= b.rounds.entriesInFlight() {
				select {
				case <-b.answered:
				case <-b.leadership.ctx.Done():
					return
				}
			}
			next := b.rounds.join(int(b.inFlight.Add(1)), b.take)
			switch {
			case b.leadership.ctx.Err() != nil:
				next.err = b.ended()
			case next.bytes == 0:
				next.request = b.submit(b.leadership.term, nil)
			default:
				if err := fault.Point(fault.BeforePropose); err != nil {
					next.err = model.Errorf(model.NotExecuted, "not proposed: %v", err)
					break
				}
				next.request = b.submit(b.leadership.term, b.encode(next))
			}
			b.proposed <- next
		}
	}
}

func (b *batcher) empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue) == 0
}

// take removes as many items from the front of the queue as fit into one log entry, and returns them as a
// batch.
func (b *batcher) take() *batch {
	b.mu.Lock()
	defer b.mu.Unlock()
	next := &batch{}
	n := 0
	for n < len(b.queue) && n < batchRecords {
		size := len(b.queue[n].record)
		if n > 0 && next.bytes+size > batchBytes {
			break
		}
		next.bytes += size
		n++
	}
	next.items = b.queue[:n:n]
	b.queue = b.queue[n:]
	if len(b.queue) == 0 {
		b.queue = nil
	}
	return next
}

// encode builds the log entry for a batch.
func (b *batcher) encode(next *batch) []byte {
	active := b.leadership.format()
	out := entryHeader(make([]byte, 0, next.bytes+8*len(next.items)+64), active, b.leadership.LogTime())
	for _, it := range next.items {
		if it.record != nil {
			out = protowire.AppendTag(out, 3, protowire.BytesType)
			out = protowire.AppendBytes(out, it.record)
		}
	}
	if format.Max >= format.Note && active >= format.Note {
		// Add a Note, a record without effect that simulates a future format in upgrade tests. It must come
		// after the items' records, because batcher.deliver matches results to items by position.
		out = b.append(out, &recordv1.Record{Body: &recordv1.Record_Note{Note: &recordv1.Note{}}})
	}
	return out
}

// append encodes a record and appends it to the log entry in the given buffer. It is for records that the
// batcher itself creates, which have no caller waiting for a result.
func (b *batcher) append(out []byte, rec *recordv1.Record) []byte {
	rec.Epoch, rec.Term = b.leadership.epoch, b.leadership.term
	encoded, _ := proto.Marshal(rec) // cannot fail: the record has no string that could be invalid UTF-8
	out = protowire.AppendTag(out, 3, protowire.BytesType)
	return protowire.AppendBytes(out, encoded)
}

// settle waits for the result of each proposed batch, and calls the callbacks of its items, in order. After
// leadership is lost, it refuses the items that are still queued.
func (b *batcher) settle() {
	for next := range b.proposed {
		results := b.wait(next)
		if err := fault.Point(fault.AfterCommit); err != nil {
			next.err = model.Errorf(model.OutcomeUnknown, "the commit result is unknown: %v", err)
		}
		b.inFlight.Add(-1)
		syncutil.Signal(b.answered)
		b.rounds.answered(next)
		b.deliver(next, results)
	}
	for b.deliverQueued() {
	}
	close(b.drained)
}

// drain refuses the items that were queued after batcher.settle ended.
func (b *batcher) drain(done chan struct{}) {
	defer close(done)
	for b.deliverQueued() {
	}
}

// deliverQueued refuses all queued items after leadership is lost, and reports whether there were any. If
// there were none, it sets b.closed, so that batcher.add starts a new goroutine to refuse later items.
func (b *batcher) deliverQueued() bool {
	b.mu.Lock()
	left := &batch{items: b.queue}
	for _, it := range b.queue {
		left.bytes += len(it.record)
	}
	b.queue = nil
	if len(left.items) == 0 {
		b.closed, b.draining = true, nil
	}
	b.mu.Unlock()
	if len(left.items) == 0 {
		return false
	}
	left.err = b.ended()
	b.deliver(left, nil)
	return true
}

// wait waits for a proposed batch, and returns the results of its records. If the whole batch has failed,
// wait stores the error in the batch's err field. If that error means that this node no longer leads, wait
// also ends the Leadership.
func (b *batcher) wait(next *batch) []error {
	r := next.request
	if r == nil {
		return nil
	}
	select {
	case <-r.done:
	case <-b.leadership.ctx.Done():
		select {
		case <-r.done:
		case <-time.After(answerGrace):
			next.err = model.Errorf(model.OutcomeUnknown, "leadership was lost: %v", context.Cause(b.leadership.ctx))
			return nil
		}
	}
	if r.err != nil {
		var lost bool
		next.err, lost = answerTo(r.err)
		if lost {
			b.leadership.end(errLost)
		}
	}
	return r.results
}

// deliver calls the callbacks of a batch in order.
func (b *batcher) deliver(next *batch, results []error) {
	b.mu.Lock()
	b.records -= len(next.items)
	b.bytes -= next.bytes
	b.mu.Unlock()
	at := 0
	for _, it := range next.items {
		err := next.err
		switch {
		case it.refused != nil:
			err = it.refused
		case err == nil && it.record != nil:
			err = b.result(results, at)
			at++
		case err == nil:
			// Fail a read barrier if a split has sealed the shard. Raft still confirms the leader of a sealed
			// shard, but a child shard may already have newer data.
			err = b.leadership.checkSeal()
		}
		it.done(err)
	}
}

// result returns the state machine's result for record i of an entry. If the record was refused because of
// its term, another leader has taken over, so result also ends the Leadership.
func (b *batcher) result(results []error, i int) error {
	if i >= len(results) {
		return model.Errorf(model.OutcomeUnknown, "the state machine gave no answer to record %d", i)
	}
	if results[i] != nil && persistence.Refused(results[i]) == "term" {
		b.leadership.end(errSuperseded)
	}
	return results[i]
}

func (b *batcher) ended() error {
	if err := b.leadership.checkSeal(); err != nil {
		return err
	}
	return model.Errorf(model.NotExecuted, "leadership of shard %d was lost: %v", b.leadership.shard, context.Cause(b.leadership.ctx))
}

// entryHeader appends the first fields of an Entry: its format and its log time.
func entryHeader(out []byte, active uint32, logTime int64) []byte {
	out = protowire.AppendTag(out, 1, protowire.VarintType)
	out = protowire.AppendVarint(out, uint64(active))
	out = protowire.AppendTag(out, 2, protowire.VarintType)
	return protowire.AppendVarint(out, uint64(logTime))
}

// encodeEntry builds an entry that holds one record.
func encodeEntry(active uint32, logTime int64, rec *recordv1.Record) ([]byte, error) {
	return proto.Marshal(&recordv1.Entry{Format: active, LogTime: logTime, Records: []*recordv1.Record{rec}})
}
