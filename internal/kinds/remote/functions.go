package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"writ/actors/entity"
	"writ/internal/base/fault/boundary"
	"writ/internal/base/util/unwanted"
	"writ/internal/base/workerproto"
)

// maxCalls limits the sink functions that one worker runs for this node. Calls that have timed out count until
// they return, so functions that hang cannot use up the worker's threads or memory.
const maxCalls = 512

// ErrNotCalled marks the errors of [Pool.Call] after which the function has certainly not run.
var ErrNotCalled = errors.New("the function was not called")

var errTooManyCalls = fmt.Errorf("each worker has %d calls that have not returned: give the function's I/O a timeout, and restart the workers", maxCalls)

// RunningError is the error of a [Pool.Call] whose context has ended while the function was running.
type RunningError struct {
	// Ended is closed when the function has returned, or its worker is lost.
	Ended  <-chan struct{}
	cause  error
	call   *functionCall
	conn   *conn
	notice <-chan struct{}
}

// Result waits until Ended is closed, and returns what [Pool.Call] would have returned without a timeout.
func (e *RunningError) Result() (*workerproto.Result, []byte, error) {
	select {
	case <-e.Ended:
	case <-e.notice:
		e.conn.tellUnwanted(e.call)
		<-e.Ended
	}
	return e.call.result()
}

func (e *RunningError) Error() string { return "the function has not returned: " + e.cause.Error() }
func (e *RunningError) Unwrap() error { return e.cause }

// functionCall is one call of a sink function. The pool's mutex protects its mutable fields.
type functionCall struct {
	call      workerproto.FunctionCall
	request   []byte
	sent      bool
	abandoned bool
	// unwanted is set once the function is to get that notice, and told once it has been sent.
	unwanted, told bool
	returned       *workerproto.Frame
	done           chan struct{} // closed when the function has returned, or its worker is lost
}

// Call runs a sink function in a worker of the kind that has emitted the request. It returns the function's
// result and encoded reply. The context must have a deadline. Its [unwanted.Notice] is passed on to the function.
func (p *Pool) Call(ctx context.Context, kind *Kind, call workerproto.FunctionCall, request []byte) (*workerproto.Result, []byte, error) {
	// A function can kill its worker as a handler can, so its repetitions are confined in the same way. They are
	// never refused, because the other calls that died with that worker look alike.
	t := &task{
		kind: kind, ref: entity.Ref{Tenant: call.Tenant, Kind: kind.Name, ID: call.Source.ID}, function: true,
		steps: []step{{name: "sink " + call.Sink, data: []byte(call.Key)}}, offered: 1,
	}
	var record suspect
	record, t.suspect = p.suspects.find(t, &t.steps[0])
	t.killedAt = record.killedAt
	deadline, _ := ctx.Deadline()
	call.Timeout = time.Until(deadline).Microseconds()
	f := &functionCall{call: call, request: request, done: make(chan struct{})}
	c, err := p.enqueue(t, f)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", ErrNotCalled, err)
	}
	err = c.await(ctx, f)
	switch sent := c.abandon(t, f); {
	case !sent:
		return nil, nil, fmt.Errorf("%w: %w", ErrNotCalled, errUnsent)
	case errors.Is(err, errLost):
		p.suspects.add(t)
		return nil, nil, err
	case err != nil:
		return nil, nil, err
	case t.suspect:
		p.suspects.clear(t)
	}
	result, reply, err := f.result()
	if err == nil && result.Reply != nil && boundary.WorkerKilled(boundary.Function, boundary.Call{
		App: kind.App, Sink: call.Sink, Request: call.Message.Type, Tenant: call.Tenant, Key: call.Key, Reply: reply,
	}) {
		return nil, nil, errLost
	}
	return result, reply, err
}

// await waits until a call is done or ctx ends.
func (c *conn) await(ctx context.Context, f *functionCall) error {
	for notice := unwanted.Notice(ctx); ; notice = nil {
		select {
		case <-f.done:
			if f.returned == nil {
				return errLost
			}
			return nil
		case <-ctx.Done():
			return &RunningError{Ended: f.done, cause: ctx.Err(), call: f, conn: c, notice: notice}
		case <-notice:
			c.tellUnwanted(f)
		}
	}
}

// tellUnwanted has a function told that nobody wants its result.
func (c *conn) tellUnwanted(f *functionCall) {
	c.pool.mu.Lock()
	f.unwanted = true
	c.pool.mu.Unlock()
	c.signal()
}

// result returns the result and the encoded reply of a call that is done.
func (f *functionCall) result() (*workerproto.Result, []byte, error) {
	if f.returned == nil {
		return nil, nil, errLost
	}
	result := &f.returned.Return.Result
	if result.Reply == nil && f.told { // a function that has stopped halfway may have had an effect
		return &workerproto.Result{Error: new("it has stopped, because its call was given up")}, nil, nil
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
	_, err := p.choose(&task{kind: kind, function: true})
	return err
}

func (p *Pool) enqueue(t *task, f *functionCall) (*conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, err := p.choose(t)
	if err != nil {
		return nil, err
	}
	c.lastCall++
	f.call.Number = c.lastCall
	c.calls = append(c.calls, f)
	if t.suspect {
		c.suspects++
	}
	c.signal()
	return c, nil
}

// abandon ends the wait for a call, and reports whether the call was sent. If it was not, it never will be.
func (c *conn) abandon(t *task, f *functionCall) (sent bool) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if t.suspect {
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
		return &workerproto.Frame{Header: workerproto.Header{Type: workerproto.Unwanted, Number: f.call.Number}}
	}
	f.sent, f.call.Message.Data = true, workerproto.Span{0, uint32(len(f.request))}
	c.enforceDue()
	return &workerproto.Frame{Header: workerproto.Header{Type: workerproto.Call, Call: &f.call}, Data: f.request}
}

// returned hands a function's result to its call. The caller holds the pool's mutex.
func (c *conn) returned(frame *workerproto.Frame) error {
	i := slices.IndexFunc(c.calls, func(f *functionCall) bool {
		return f.sent && frame.Return != nil && f.call.Number == frame.Return.Number
	})
	if i < 0 {
		return errMismatch
	}
	c.calls[i].returned = frame
	close(c.calls[i].done)
	c.calls = slices.Delete(c.calls, i, i+1)
	return nil
}
