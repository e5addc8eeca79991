package rpc

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

// stream is one gRPC stream with a reader and a writer goroutine. Callers never write to the connection
// themselves, so a node that stops reading cannot block them beyond their deadlines. The reader never waits
// for a caller.
type stream[Req proto.Message, Resp MuxResponse] struct {
	cfg    *MuxConfig[Req, Resp]
	wire   grpc.ClientStream
	tags   atomic.Uint64
	budget atomic.Int64 // bytes that may still be sent
	// checksTenant is set if the node knows StreamControl.ExpectedTenant. An older one would refuse the field.
	checksTenant bool

	mu   sync.Mutex
	work sync.Cond // wakes the writer
	// waiting holds the calls in progress, up to the limit that the node has announced (stream.window). Its
	// key is the tag that matches a response to its request. The goroutine that removes a call from the map
	// sets the call's result.
	waiting map[uint64]*call[Resp]
	window  int
	// queue[head:] is what the writer has yet to send.
	queue []*call[Resp]
	head  int
	// retired is set once the stream accepts no more calls. The stream then ends when its last call has
	// finished.
	retired bool
	// finish gives the other side a short time (the constant linger) to end the stream, and then cancels the
	// stream. It does not block.
	finish func()
}

// call is one message and its result. Its fields are guarded by stream.mu until done is closed.
type call[Resp any] struct {
	// message is the request to send. It is set to nil when the writer goroutine takes it, or when the call
	// ends before it is sent.
	message any
	// sendStatus is set to Sent just before the first byte is written. If the call ends while it is still
	// queued, the request is never sent and sendStatus never changes.
	sendStatus SendStatus
	resp       Resp
	err        error
	done       chan struct{}
}

func newStream[Req proto.Message, Resp MuxResponse](cfg *MuxConfig[Req, Resp]) *stream[Req, Resp] {
	s := &stream[Req, Resp]{cfg: cfg, waiting: map[uint64]*call[Resp]{}}
	s.work.L = &s.mu
	return s
}

// run opens the stream and reads it until it ends. It reports whether the end was orderly, which means that
// the stream opened successfully, later stopped accepting calls, and had no call in progress when it ended.
func (s *stream[Req, Resp]) run(accepted func()) (orderly bool) {
	ctx, cancel := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	s.finish = sync.OnceFunc(func() { time.AfterFunc(linger, cancel) })
	defer time.AfterFunc(lifetime, s.retire).Stop()
	if !s.greet(ctx) {
		return false
	}
	writer.Go(s.write)
	accepted()
	for {
		resp := s.cfg.New()
		if err := s.wire.RecvMsg(resp); err != nil {
			return s.fail(err)
		}
		if notice := resp.GetNotice(); notice != nil {
			s.note(notice)
			continue
		}
		s.mu.Lock()
		s.settle(resp.GetTag(), resp, nil)
		s.mu.Unlock()
	}
}

// greet opens the stream, sends a hello message, and reports whether the node accepts the stream. A node that
// does not support shared streams refuses that message as a malformed command.
func (s *stream[Req, Resp]) greet(ctx context.Context) bool {
	var err error
	if s.wire, err = s.cfg.Open(ctx); err != nil {
		return false
	}
	resp := s.cfg.New()
	if s.wire.SendMsg(s.control(0, &writv1.StreamControl{Hello: true})) != nil || s.wire.RecvMsg(resp) != nil {
		return false
	}
	s.budget.Store(math.MaxInt64)
	// If the stream passes through a proxy, limit the total bytes sent on it (see proxyBytes). A node never
	// sends the headers Server, Date or Via, so any of them reveals a proxy.
	if header, _ := s.wire.Header(); len(header["server"])+len(header["date"])+len(header["via"]) > 0 {
		s.budget.Store(proxyBytes)
	}
	s.note(resp.GetNotice())
	s.checksTenant = resp.GetNotice().GetChecksTenant()
	s.window = int(resp.GetNotice().GetWindow())
	return s.window > 0
}

func (s *stream[Req, Resp]) control(tag uint64, control *writv1.StreamControl) proto.Message {
	var none Req
	return s.cfg.Wrap(none, tag, control)
}

func (s *stream[Req, Resp]) note(notice *writv1.StreamNotice) {
	if notice.GetClosing() {
		s.retire()
	}
	if notice.GetRoutes() != nil && s.cfg.Routes != nil {
		s.cfg.Routes(notice.GetRoutes())
	}
}

func (s *stream[Req, Resp]) call(ctx context.Context, expectedTenant string, req Req) (none Resp, _ SendStatus, _ error) {
	tag, control := s.tags.Add(1), &writv1.StreamControl{}
	if s.checksTenant {
		control.ExpectedTenant = expectedTenant
	}
	if deadline, ok := ctx.Deadline(); ok {
		control.TimeoutNanos = int64(time.Until(deadline))
		if control.TimeoutNanos <= 0 {
			return none, Declined, nil
		}
	}
	// Encode the message in the caller's goroutine. If the writer goroutine did it, an encoding error would
	// end the whole stream.
	message := new(grpc.PreparedMsg)
	c := &call[Resp]{message: message, done: make(chan struct{})}
	if message.Encode(s.wire, s.cfg.Wrap(req, tag, control)) != nil || !s.add(tag, c) {
		return none, Declined, nil
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		s.abandon(tag, status.FromContextError(ctx.Err()).Err())
	}
	if c.sendStatus == Declined {
		return none, Declined, nil
	}
	return c.resp, Sent, c.err
}

func (s *stream[Req, Resp]) add(tag uint64, c *call[Resp]) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired || len(s.waiting) >= s.window {
		return false
	}
	s.waiting[tag] = c
	s.enqueue(c)
	return true
}

// abandon ends a call that has no result yet. If the request was sent, it tells the node to cancel it.
func (s *stream[Req, Resp]) abandon(tag uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.waiting[tag]; c != nil && c.sendStatus == Sent {
		s.enqueue(&call[Resp]{message: s.control(tag, &writv1.StreamControl{Abandon: true})})
	}
	var none Resp
	s.settle(tag, none, err)
}

// enqueue passes a call to the writer. The caller holds s.mu.
func (s *stream[Req, Resp]) enqueue(c *call[Resp]) {
	s.queue = append(s.queue, c)
	s.work.Signal()
}

// settle ends a call with the given result. If the request is still queued, it will not be sent. The caller
// holds s.mu.
func (s *stream[Req, Resp]) settle(tag uint64, resp Resp, err error) {
	if c := s.waiting[tag]; c != nil {
		delete(s.waiting, tag)
		c.message, c.resp, c.err = nil, resp, err
		close(c.done)
		s.endIfDrained()
	}
}

func (s *stream[Req, Resp]) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	s.endIfDrained()
}

func (s *stream[Req, Resp]) drained() bool { return s.retired && len(s.waiting) == 0 }

func (s *stream[Req, Resp]) endIfDrained() {
	if s.drained() {
		s.work.Signal()
		s.finish()
	}
}

// fail ends all calls with UNAVAILABLE. It does not pass on the stream's own status, which could claim "not
// executed" for a command that was executed.
func (s *stream[Req, Resp]) fail(cause error) (orderly bool) {
	err := status.Error(codes.Unavailable, "the stream ended before the answer: "+status.Convert(cause).Message())
	s.mu.Lock()
	defer s.mu.Unlock()
	orderly = s.drained()
	s.retired = true
	var none Resp
	for tag := range s.waiting {
		s.settle(tag, none, err)
	}
	s.work.Signal()
	return orderly
}

func (s *stream[Req, Resp]) write() {
	for message := s.take(); message != nil; message = s.take() {
		if s.wire.SendMsg(message) != nil {
			return // the reader receives the error
		}
	}
	_ = s.wire.CloseSend() // never fails
}

// take waits for the next message to send. It returns nil when there will be no more.
func (s *stream[Req, Resp]) take() (message any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		for s.head < len(s.queue) {
			c := s.queue[s.head]
			s.queue[s.head] = nil
			s.head++
			if c.message != nil {
				message, c.message, c.sendStatus = c.message, nil, Sent
				return message
			}
		}
		s.queue, s.head = s.queue[:0], 0
		if s.drained() {
			return nil
		}
		s.work.Wait()
	}
}
