package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"writ/base/fault"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence/consensus"
	recordv1 "writ/proto/writ/record/v1"
)

// Reasons for losing leadership, used as the cause of a Leadership's context.
var (
	errLost       = errors.New("leadership is lost")
	errSuperseded = errors.New("a later term has begun")
	errStopped    = errors.New("the replica stops")
	errFailed     = errors.New("the replica has failed")
	errSealed     = errors.New("the shard has been split")
	errSuspended  = errors.New("this replica is suspended: its disk does not respond")
)

// Leadership represents this replica's leadership of a shard for one (epoch, term). It begins when a
// TermStart record has been applied, and ends permanently at the first sign that the replica might have
// stopped being the leader. It is safe for concurrent use.
type Leadership struct {
	shard       uint32
	epoch, term uint64
	logTime     int64 // the committed log time when the leadership began
	began       time.Time
	ctx         context.Context //nolint:containedctx // it is the leadership: see Context
	end         context.CancelCauseFunc
	format      func() uint32 // returns the active format, in which entries are written
	checkSeal   func() error  // returns an error once the shard is sealed for a split
	batcher     *batcher
}

// newLeadership creates a leadership and starts the goroutines that carry its proposals.
func newLeadership(ctx context.Context, shared *rounds, shard uint32, epoch, term uint64, logTime int64, active func() uint32, submit func(term uint64, entry []byte) *request) *Leadership {
	l := &Leadership{shard: shard, epoch: epoch, term: term, logTime: logTime, format: active, began: time.Now(), checkSeal: func() error { return nil }}
	l.ctx, l.end = context.WithCancelCause(ctx)
	l.batcher = newBatcher(l, shared, submit)
	return l
}

// Context returns a context that is cancelled when leadership is lost. Its cause says why.
func (l *Leadership) Context() context.Context { return l.ctx }

// Epoch returns the shard's epoch. The epoch and the term together identify this leadership. Records carry
// both as a fencing token, so that those of a former leader are refused.
func (l *Leadership) Epoch() uint64 { return l.epoch }

// Term returns the Raft term of this leadership.
func (l *Leadership) Term() uint64 { return l.term }

// LogTime returns the current log time in nanoseconds: the committed log time when the leadership began, plus
// the monotonic time since then.
func (l *Leadership) LogTime() int64 { return l.logTime + int64(time.Since(l.began)) }

// Propose queues a record for the shard's next log entry, and never blocks. It sets the record's epoch and
// term, and keeps no reference to it.
//
// The callback "done" is called exactly once, and must not block. One goroutine runs all callbacks, in the
// order of the Propose and Barrier calls. The callback's error is nil if the record was committed and
// applied. NotExecuted and Overloaded mean that the record will never be applied. OutcomeUnknown means that
// it may or may not be.
func (l *Leadership) Propose(rec *recordv1.Record, done func(error)) {
	rec.Epoch = l.epoch
	rec.Term = l.term
	l.batcher.add(rec, done, 0)
}

// ProposeWithin is like Propose, for a record that is not urgent. The record waits so that it can share a log
// entry with the next urgent record. If none is proposed within the timeout, the record is proposed anyway.
func (l *Leadership) ProposeWithin(timeout time.Duration, rec *recordv1.Record, done func(error)) {
	rec.Epoch = l.epoch
	rec.Term = l.term
	l.batcher.add(rec, done, timeout)
}

// Barrier makes a read from the store linearizable. It calls the function "done" once this replica has
// applied everything that was committed before the call, and a majority has since confirmed its leadership.
// The callback runs in order with those of Propose, and gets the same errors.
//
// Barrier writes nothing. If it is batched with records, the commit of their log entry confirms the
// leadership. Otherwise a round of heartbeats does.
func (l *Leadership) Barrier(done func(error)) { l.batcher.add(nil, done, 0) }

// Checkpoint proposes a checkpoint record, and waits until this replica has applied it. When a replica
// applies the record, it remembers its current state hash under the given audit name, so that the replicas'
// hashes can be compared.
func (l *Leadership) Checkpoint(ctx context.Context, audit string) error {
	result := make(chan error, 1)
	l.Propose(&recordv1.Record{Body: &recordv1.Record_Checkpoint{Checkpoint: &recordv1.Checkpoint{Audit: audit}}},
		func(err error) { result <- err })
	select {
	case err := <-result:
		return wrap("checkpoint", err)
	case <-ctx.Done():
		return fmt.Errorf("checkpoint: %w", ctx.Err())
	}
}

// Load returns the number and size of the records that are queued or in flight,
// for admission control.
func (l *Leadership) Load() (records, bytes int) { return l.batcher.load() }

// retryTermStart is the pause before a TermStart is proposed again.
const retryTermStart = 50 * time.Millisecond

// runLeaderships creates one Leadership after another until the replica stops or is
// sealed. The next begins only when every callback of the previous one has been called.
func (r *Replica) runLeaderships() {
	for {
		role, ok := r.awaitRole(r.ctx, func(now consensus.Role) bool { return now.Leads && !now.HandsOver })
		if !ok || r.store.Seal() != nil {
			return
		}
		if err := r.startTerm(role.Term); err != nil {
			r.logger.Debug("term start", slog.Any("error", err))
			syncutil.Sleep(r.ctx, retryTermStart)
			continue
		}
		r.lead(role.Term)
	}
}

// lead creates the Leadership for a term, and blocks until that Leadership has ended.
func (r *Replica) lead(term uint64) {
	l := newLeadership(r.ctx, &r.host.loop.rounds, r.key.Shard, r.key.Epoch, term, r.store.Meta().GetLogTime(), r.host.ActiveFormat, r.submit)
	l.checkSeal = r.store.CheckSeal
	defer l.batcher.close()
	defer l.end(errLost)
	deposed := func(now consensus.Role) bool { return !now.Leads || now.Term != term }
	// Publish the new Leadership before checking the term, so that a concurrent change of term is never
	// missed. A new term is visible in r.view() before any entry of that term is applied. So either the check
	// below sees the new term, or the goroutine that applies entries sees this Leadership and ends it (in
	// group.supersede).
	r.leadership.Store(l)
	if deposed(r.view().Role) {
		return
	}
	r.logger.Info("leading", slog.Uint64("epoch", l.epoch), slog.Uint64("term", term))
	r.host.config.OnLeadership(r.key.Shard, l)
	r.awaitRole(l.ctx, deposed)
	_ = fault.Point(fault.LeaseLoss)
}

// startTerm proposes a TermStart and waits until it is applied.
func (r *Replica) startTerm(term uint64) error {
	hashIndex, hash := r.store.StateHash()
	rec := &recordv1.Record{Epoch: r.key.Epoch, Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{
		Node: r.self.Node, HashIndex: hashIndex, Hash: hash,
	}}}
	entry, err := encodeEntry(r.host.ActiveFormat(), r.store.Meta().GetLogTime(), rec)
	if err != nil {
		return err
	}
	start := r.submit(term, entry)
	if err := r.await(r.ctx, start); err != nil {
		return err
	}
	return wrap("term start was refused", errors.Join(start.results...))
}

// answerTo converts the Raft error of a proposal into a NotExecuted or OutcomeUnknown error for the proposer.
// It also reports whether the error means that leadership is lost.
func answerTo(err error) (e *model.Error, lost bool) {
	switch {
	case errors.Is(err, consensus.ErrNotLeader):
		return model.Errorf(model.NotExecuted, "not proposed: %v", err), true
	case errors.Is(err, consensus.ErrBusy):
		return model.Errorf(model.NotExecuted, "not proposed: %v", err), false
	}
	return model.Errorf(model.OutcomeUnknown, "proposed, but the commit result is unknown: %v", err), true
}
