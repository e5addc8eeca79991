package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"writ/base/fault/boundary"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/record"
	"writ/base/workerproto"
)

// maxCalls limits the sink functions that one worker runs for this node. Calls that have timed out count until
// they return, so functions that hang cannot use up the worker's threads or memory.
const maxCalls = 512

// logInterval is the least time between two log lines about the failed functions of one worker.
const logInterval = 10 * time.Second

// ErrNotCalled marks the errors of [Pool.Call] after which the function has certainly not run.
var ErrNotCalled = errors.New("the function was not called")

var errTooManyCalls = fmt.Errorf("each worker has %d calls that have not returned: give the function's I/O a timeout, and restart the workers", maxCalls)

// minTimeLeft is how long a node waits for a call that it has taken over after its timeout. The result may be there already.
const minTimeLeft = time.Second

// RunningError is the error of a [Pool.Call] whose context has ended while the function was running.
type RunningError struct {
	// Ended is closed when the function has returned, or this node no longer has it.
	Ended <-chan struct{}
	// Released is set if the function was left to another leader, so that no result follows.
	Released bool

	cause  error
	call   *functionCall
	task   *task
	notice <-chan struct{}
}

// Result waits until Ended is closed, and returns what [Pool.Call] would have returned without a timeout.
func (e *RunningError) Result() (*workerproto.Result, []byte, error) {
	for notice, deposed := e.notice, e.call.custody.Deposed; !isClosed(e.Ended); {
		select {
		case <-e.Ended:
		case <-notice:
			notice = nil
			e.call.tellUnwanted()
		case <-deposed:
			deposed = nil
			e.call.leaveOverdue()
		}
	}
	if errors.Is(e.call.failure, errLost) {
		e.call.conn.pool.suspects.add(e.task)
	}
	return e.call.result()
}

func (e *RunningError) Error() string { return record.NotReturned + e.cause.Error() }
func (e *RunningError) Unwrap() error { return e.cause }

// functionCall is one call of a sink function, or a bid for one. The pool's mutex protects its mutable fields.
type functionCall struct {
	conn      *conn
	custody   *Custody
	call      workerproto.FunctionCall
	request   []byte
	suspect   bool // set while conn.suspects counts it
	sent      bool
	abandoned bool
	refused   bool // set if its worker had no place for it
	// unwanted is set once the function is to get that notice, and told once it has been sent.
	unwanted, told bool
	// One of returned and failure is set when done is closed.
	returned *workerproto.Frame
	failure  error
	done     chan struct{}
	// superseded receives a value if an earlier attempt has succeeded.
	superseded chan struct{}

	// The other fields matter only for a call with a ticket.
	sentAt      time.Time
	pingsBefore uint64
	held        *workerproto.Held // the answer to a bid that has succeeded
	answered    chan<- struct{}   // wakes the search that has sent the bid
	// settled is set by Custody.Settle, and released once the connection does not own the call.
	settled, released bool
	large             largeReply
}

func (f *functionCall) hasTicket() bool { return f.call.Ticket != "" }

// Call runs a sink function in a worker of the kind that has emitted the request, or takes it over if the context's
// [Custody] says so. It returns the function's result and encoded reply. The context must have a deadline. Its
// [workerproto.UnwantedNotice] is passed on to the function.
func (p *Pool) Call(ctx context.Context, kind *Kind, call workerproto.FunctionCall, request []byte) (*workerproto.Result, []byte, error) {
	// A function can kill its worker as a handler can, so its repetitions are confined in the same way. They are
	// never refused, because the other calls that died with that worker look alike.
	t := &task{
		kind: kind, ref: model.Ref{Tenant: call.Tenant, Kind: kind.Name, ID: call.Source.ID}, function: true, call: &call,
		steps: []step{{name: "sink " + call.Sink, data: []byte(call.Key)}}, offered: 1,
	}
	var record suspect
	record, t.suspect = p.suspects.find(t, &t.steps[0])
	t.killedAt = record.killedAt
	t.failedOn = p.retries.find(t.ref, &t.steps[0])
	var f *functionCall
	custody := custodyOf(ctx)
	if custody.Fence == 0 {
		deadline, _ := ctx.Deadline()
		call.Timeout = time.Until(deadline).Microseconds()
		f = &functionCall{call: call, request: request, custody: custody}
		err := p.enqueue(t, f, custody)
		if errors.Is(err, ErrFull) || errors.Is(err, ErrNoWorker) || errors.Is(err, errNotMovable) {
			custody.Move(Refused)
		}
		if errors.Is(err, ErrFull) {
			return new(workerproto.Full()), nil, nil
		} else if err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrNotCalled, err)
		}
	} else {
		f = p.bid(t, custody, nil)
		if f == nil {
			if !t.suspect && !isClosed(custody.Aborted) { // it may have killed its worker, and only another node has seen that
				p.suspects.add(t)
			}
			return nil, nil, errNotHeld
		}
		custody.Move(Owned)
		p.cfg.Logger.Info("a sink function was taken over", slog.String("sink", call.Sink), slog.String("entity", t.ref.String()), slog.String("worker", f.conn.Name))
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), max(minTimeLeft, duration(custody.Held().Timeout)))
		defer cancel()
	}
	result, reply, err := p.follow(ctx, t, f, custody)
	worker := custody.call.Load().conn
	if custody.State() == PassedOn {
		p.cfg.Logger.Info("a sink function was passed on", slog.String("sink", call.Sink), slog.String("entity", t.ref.String()), slog.String("worker", worker.Name))
		return nil, nil, err
	}
	worker.noteOutcome(t, result, err)
	if err == nil && result.Reply != nil && boundary.WorkerKilled(boundary.Function, boundary.Call{
		App: kind.App, Sink: call.Sink, Request: call.Message.Type, Tenant: call.Tenant, Key: call.Key, Reply: reply,
	}) {
		return nil, nil, errLost
	}
	return result, reply, err
}

// noteOutcome counts the end of a call for its worker. After a failure or NotYet, the call's next attempt prefers another one.
func (c *conn) noteOutcome(t *task, result *workerproto.Result, err error) {
	how := howFailed(result, err)
	if how == "" && (err != nil || result.NotYet != nil && result.NotYet.Full) {
		return
	}
	p := c.pool
	p.mu.Lock()
	c.tally().Tasks++
	logs := how != "" && time.Since(c.loggedAt) >= logInterval
	if logs {
		c.loggedAt = time.Now()
	}
	p.mu.Unlock()
	if how == "" && result.NotYet == nil {
		p.retries.clear(t)
		return
	}
	p.retries.add(t.ref, &t.steps[0], t.failedOn, c)
	if how != "" {
		c.countFailure(t)
	}
	if logs {
		p.cfg.Logger.Warn("a sink function failed",
			slog.String("sink", t.call.Sink), slog.String("entity", t.ref.String()), slog.String("worker", c.Name), slog.String("reason", how))
	}
}

// UnreadableRequest is the reason with which a worker returns a call whose request its function's model refuses.
const UnreadableRequest = "UNREADABLE_REQUEST"

// howFailed says how a function has failed, without its own text, which may hold secrets. It returns "" if it has not.
func howFailed(result *workerproto.Result, err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case err != nil:
	case hasRaised(result):
		return Exception
	case result.NotYet != nil && result.NotYet.Unreachable && result.NotYet.Reason == UnreadableRequest:
		return "unreadable request"
	case result.NotYet != nil && result.NotYet.Unreachable:
		return "no connection"
	}
	return ""
}

func hasRaised(r *workerproto.Result) bool {
	return r.Error != nil && *r.Error != *workerproto.Stopped().Error
}

// follow waits for the result of a call, also on its worker's next connection.
func (p *Pool) follow(ctx context.Context, t *task, f *functionCall, custody *Custody) (*workerproto.Result, []byte, error) {
	for {
		cause := f.await(ctx, custody)
		switch sent := f.abandon(); {
		case !sent:
			if cause == nil {
				custody.Move(Refused)
			}
			return nil, nil, fmt.Errorf("%w: %w", ErrNotCalled, errUnsent)
		case f.hasTicket() && isClosed(custody.Aborted):
			custody.Settle(false)
			return nil, nil, &RunningError{Ended: f.done, Released: true, cause: errReleased}
		case cause != nil && custody.Direct != nil:
			custody.Move(PassedOn)
			custody.Settle(false)
			f.awaitArrival()
			return nil, nil, &RunningError{Ended: f.done, Released: true, cause: cause}
		case cause != nil:
			return nil, nil, &RunningError{Ended: f.done, cause: cause, call: f, task: t, notice: workerproto.UnwantedNotice(ctx)}
		case !errors.Is(f.failure, errLost):
			if f.refused {
				custody.Move(Refused)
			} else if t.suspect {
				p.suspects.clear(t)
			}
			return f.result()
		}
		p.suspects.add(t)
		lost := f
		f = nil
		if lost.hasTicket() && ctx.Err() == nil {
			f = p.bid(t, custody, lost.conn)
		}
		if f == nil {
			if custody.Direct != nil && custody.Direct.LedgerElsewhere { // that node may still have the worker
				custody.Move(PassedOn)
			}
			return nil, nil, errLost
		}
		p.suspects.clear(t)
	}
}

// await waits until a call is done, and otherwise returns why it has stopped waiting.
func (f *functionCall) await(ctx context.Context, custody *Custody) error {
	for notice, timeout := workerproto.UnwantedNotice(ctx), ctx.Done(); ; {
		select {
		case <-f.done:
			return nil
		case <-custody.Aborted:
			return cmp.Or(ctx.Err(), context.Canceled)
		case <-f.superseded:
			return errSuperseded
		case <-timeout:
			if !f.awaitsFetch() {
				return ctx.Err()
			}
			timeout = nil
		case <-notice:
			notice = nil
			f.tellUnwanted()
		}
	}
}

// awaitsFetch reports whether the function has returned, and its reply only waits for this node.
func (f *functionCall) awaitsFetch() bool {
	f.conn.pool.mu.Lock()
	defer f.conn.pool.mu.Unlock()
	return f.large.size > 0
}

// tellUnwanted has a function told that nobody wants its result.
func (f *functionCall) tellUnwanted() {
	f.conn.pool.mu.Lock()
	f.unwanted = true
	f.conn.pool.mu.Unlock()
	f.conn.signal()
}

// leaveOverdue tells an overdue function that it is unwanted, because its leadership has ended and no Stop would reach
// it. It also becomes an orphan if the next leader takes it over, because a worker does not tell a former owner of that.
func (f *functionCall) leaveOverdue() {
	c := f.conn
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if isClosed(f.done) || f.released {
		return
	}
	f.unwanted, f.told = true, true
	c.post(workerproto.Header{Type: workerproto.Unwanted, Number: f.call.Number})
	if f.hasTicket() && (f.custody.State() == Unrecorded || c.placesOf(f.call.Function()) != nil) {
		f.settled = true
		f.release()
	}
}

// result returns the result and the encoded reply of a call that is done, and records its failure.
func (f *functionCall) result() (*workerproto.Result, []byte, error) {
	if f.returned == nil {
		return nil, nil, f.failure
	}
	result := &f.returned.Return.Result
	if result.Reply == nil && f.told {
		return new(workerproto.Stopped()), nil, nil
	}
	if hasRaised(result) {
		caller := model.Ref{Tenant: f.call.Tenant, Kind: f.call.Source.Kind, ID: f.call.Source.ID}
		code := observe.FailedCode{Handler: f.call.Message.Type, Sink: f.call.Sink}
		f.conn.pool.cfg.Failures.Add(caller, code, observe.FailureCause{Message: *result.Error, Stack: result.Stack, Worker: f.conn.Name})
	}
	if result.Reply == nil {
		return result, nil, nil
	}
	reply, err := f.returned.Bytes(*result.Reply)
	return result, reply, err
}

// CanCall reports why no worker could run a sink function of the kind now, or returns nil if one could.
func (p *Pool) CanCall(kind *Kind) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, err := p.appendAble(nil, &task{kind: kind, function: true}, 0)
	return err
}

func (p *Pool) enqueue(t *task, f *functionCall, custody *Custody) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	custody.Demand.release()
	if d := custody.Demand; d != nil && d.SparesLast && !d.hasSpare(t.kind, false) {
		return ErrFull
	}
	if len(t.failedOn) == 0 && custody.FailedIn != "" {
		t.failedOn = p.connsNamed(custody.FailedIn)
	}
	c, err := p.choose(t)
	if err != nil {
		return err
	}
	if err := c.checkDirect(f); err != nil {
		return err
	}
	p.assign(t, c)
	if c.takeovers {
		f.call.Ticket = custody.Ticket
		f.call.Memo = custody.Memo
	}
	if t.suspect {
		f.suspect = true
		c.suspects++
	}
	c.addCall(f)
	custody.call.Store(f)
	c.signal()
	return nil
}

// isFull reports whether the worker may get no more calls. Those that were taken over do not count, or one sink's would
// keep out all others. The caller holds the pool's mutex.
func (c *conn) isFull() bool {
	if len(c.calls) < maxCalls {
		return false
	}
	started := 0
	for _, f := range c.calls {
		if f.answered == nil {
			started++
		}
	}
	return started >= maxCalls
}

// addCall numbers a new call. The caller holds the pool's mutex.
func (c *conn) addCall(f *functionCall) {
	c.lastCall++
	f.call.Number = c.lastCall
	f.conn = c
	f.done = make(chan struct{})
	f.superseded = make(chan struct{}, 1)
	c.calls = append(c.calls, f)
}

// endCall removes a call, and wakes those who wait for it. The caller holds the pool's mutex.
func (c *conn) endCall(f *functionCall) {
	switch {
	case f.returned != nil:
	case f.released:
		f.failure = errReleased
	default:
		f.failure = errLost
	}
	close(f.done)
	c.calls = slices.DeleteFunc(c.calls, func(other *functionCall) bool { return other == f })
	f.endFetch()
	if c.Leaving {
		c.signal()
	}
}

// sentCall returns the call with a number, or nil. The caller holds the pool's mutex.
func (c *conn) sentCall(number uint64) *functionCall {
	if i := slices.IndexFunc(c.calls, func(f *functionCall) bool { return f.sent && f.call.Number == number }); i >= 0 {
		return c.calls[i]
	}
	return nil
}

// abandon ends the wait for a call, and reports whether the call was sent. If it was not, it never will be.
func (f *functionCall) abandon() (sent bool) {
	c := f.conn
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if f.suspect {
		c.suspects--
	}
	f.abandoned, f.request = true, nil
	if !f.sent {
		c.calls = slices.DeleteFunc(c.calls, func(other *functionCall) bool { return other == f })
	}
	if c.Leaving {
		c.signal()
	}
	return f.sent
}

// awaitsCalls reports whether a sink still waits for one of the worker's functions. The caller holds the pool's
// mutex.
func (c *conn) awaitsCalls() bool {
	return slices.ContainsFunc(c.calls, func(f *functionCall) bool { return !f.abandoned })
}

// nextCall returns the frame of the oldest call or notice that has not been sent, or nil. The
// caller holds the pool's mutex.
func (c *conn) nextCall() *workerproto.Frame {
	i := slices.IndexFunc(c.calls, func(f *functionCall) bool { return !f.sent || f.unwanted && !f.told })
	if i < 0 {
		return nil
	}
	f := c.calls[i]
	if f.sent {
		f.told = true
		return &workerproto.Frame{Type: workerproto.Unwanted, Number: f.call.Number}
	}
	f.sent, f.call.Message.Data = true, workerproto.Span{0, uint32(len(f.request))}
	f.sentAt = time.Now()
	f.pingsBefore = c.pings
	c.enforceDue()
	return &workerproto.Frame{Type: workerproto.Call, Call: &f.call, Data: f.request}
}

// returned hands a function's result to its call. The caller holds the pool's mutex.
func (c *conn) returned(frame *workerproto.Frame) error {
	if frame.Return == nil {
		return errMismatch
	}
	f := c.sentCall(frame.Return.Number)
	switch {
	case f == nil && c.takeovers: // it has crossed the call's release
		return nil
	case f == nil:
		return errMismatch
	case len(frame.Data) > workerproto.LargeReply:
		c.replied = time.Now()
	}
	f.returned = frame
	if isRefusal(frame) {
		c.refused(f)
	}
	c.endCall(f)
	f.dispose()
	return nil
}
