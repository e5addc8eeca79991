package client

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"
)

// Stream sends many commands without waiting for each answer. It sends and retries each command in the same
// way as [Client.Submit]. It is safe for concurrent use.
type Stream struct {
	client *Client
	ctx    context.Context //nolint:containedctx // the stream outlives the call that creates it
	cancel context.CancelFunc
	slots  chan struct{}
	doneMu sync.Mutex // serializes the calls of the callbacks that were passed to Submit
}

// Stream returns a new stream. The argument "window" is the maximum number of commands that can be in
// progress on it. The stream ends when ctx ends or Close is called.
func (c *Client) Stream(ctx context.Context, window int) *Stream {
	ctx, cancel := context.WithCancel(ctx)
	return &Stream{client: c, ctx: ctx, cancel: cancel, slots: make(chan struct{}, max(window, 1))}
}

// Submit waits until the stream is below its limit of commands in progress, sends a command and returns. If
// it returns nil, the callback done is called once, from another goroutine, with what [Client.Submit] would
// return. The callback must not block, because it delays the stream's other responses. Commands take effect
// in no particular order, even for the same entity.
func (s *Stream) Submit(kind, id, key string, command proto.Message, opts SubmitOptions, done func(*Outcome, error)) error {
	req, err := s.client.request(kind, id, key, command, opts)
	if err != nil {
		return err
	}
	if req.GetCommand() == command || opts.IfVersion != nil {
		// Copy the request, because it points to values that the caller may change before it is sent.
		req = proto.CloneOf(req)
	}
	select {
	case s.slots <- struct{}{}:
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	}
	go func() { // Close waits until this goroutine releases its slot
		out, err := s.client.submit(s.ctx, req)
		s.doneMu.Lock()
		defer s.doneMu.Unlock()
		done(out, err)
		<-s.slots
	}()
	return nil
}

// Close waits until every command has its answer and ends the stream. Submit
// must not be called any more.
func (s *Stream) Close() {
	for range cap(s.slots) {
		s.slots <- struct{}{} // succeeds once a command has released the slot
	}
	s.cancel()
}
