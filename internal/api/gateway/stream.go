package gateway

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

const (
	// minStreamsToShare is the lowest value of Limits.ConnectionStreams at which the server accepts shared
	// streams. A shared stream carries the commands of many callers (see package mux) and stays open for a
	// long time, so under a lower limit such streams would leave too few for other calls.
	minStreamsToShare = 8
)

// streamRequest is a message that comes in on a stream of commands or reads.
type streamRequest interface {
	proto.Message
	GetTag() uint64
	GetControl() *writv1.StreamControl
}

// streamCalls is the behavior that differs between the streams of commands, of reads and of other nodes.
type streamCalls[Req streamRequest] interface {
	request() Req
	// minStreams returns the lowest Limits.ConnectionStreams at which the stream may be shared.
	minStreams() int
	// shed returns an error if the node is too busy for the request.
	shed(req Req, deadline time.Time) error
	answer(ctx context.Context, req Req) (proto.Message, error)
	refusal(err error, tag uint64) proto.Message
	notice(n *writv1.StreamNotice) proto.Message
	answered(answer proto.Message, began time.Time)
	routeSource
}

// streamServer answers the commands of one stream, each with its own context.
type streamServer[Req streamRequest] struct {
	wire  grpc.ServerStream
	calls streamCalls[Req]
	log   *slog.Logger

	window *window[streamJob[Req]]

	shared     bool // set before the first call
	maxMessage int

	notifier routeNotifier

	mu      sync.Mutex
	cancels map[uint64]context.CancelFunc // cancels the commands in progress, by tag

	sendMu sync.Mutex
}

type streamJob[Req any] struct {
	ctx    context.Context //nolint:containedctx // on its way to a worker
	cancel context.CancelFunc
	req    Req
}

// serveStream answers the commands of a stream. It returns when the caller has closed its side and received
// all responses, or has disconnected. If the stream is shared and the server begins to stop, serveStream asks
// the caller to close it.
func serveStream[Req streamRequest](wire grpc.ServerStream, calls streamCalls[Req], limits rpc.Limits, stopping <-chan struct{}, log *slog.Logger) error {
	s := &streamServer[Req]{wire: wire, calls: calls, log: log, maxMessage: limits.Message, cancels: map[uint64]context.CancelFunc{}}
	s.window = newWindow(limits.StreamInFlight, s.work)
	ended := make(chan struct{})
	defer s.window.close() // a handler must not outlive its stream
	defer close(ended)
	var in lenient
	for first := true; ; first = false {
		req := calls.request()
		in = lenient{message: req}
		switch err := wire.RecvMsg(&in); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case in.err != nil:
			s.refuse(model.Errorf(model.Invalid, "the request does not decode: %s", plain(in.err)), in.tag)
		case req.GetControl().GetHello() && first && limits.ConnectionStreams >= calls.minStreams():
			// This stream carries the commands of many callers, in place of unary calls. Allow it as many
			// concurrent commands as a connection may have concurrent calls.
			s.share(limits.ConnectionStreams, stopping, ended)
		case req.GetControl().GetAbandon():
			s.abandon(req.GetTag())
		default:
			s.start(req)
			s.sendRoutes()
		}
	}
}

func (s *streamServer[Req]) share(window int, stopping, ended <-chan struct{}) {
	s.shared, s.window.size, s.window.limit = true, window, "gateway.ConnectionStreams"
	s.send(s.calls.notice(&writv1.StreamNotice{Window: uint32(window), Routes: s.notifier.due(s.calls), ChecksTenant: true}))
	s.window.running.Go(func() {
		select {
		case <-stopping:
			s.send(s.calls.notice(&writv1.StreamNotice{Closing: true}))
		case <-ended:
		}
	})
}

func (s *streamServer[Req]) sendRoutes() {
	if !s.shared {
		return
	}
	if routes := s.notifier.due(s.calls); routes != nil {
		s.send(s.calls.notice(&writv1.StreamNotice{Routes: routes}))
	}
}

// start passes a command to a worker goroutine. If the stream already has its maximum number of commands in
// progress, start blocks, so that no further commands are read from the stream.
func (s *streamServer[Req]) start(req Req) {
	var deadline time.Time
	if timeout := req.GetControl().GetTimeoutNanos(); timeout != 0 {
		deadline = time.Now().Add(time.Duration(timeout))
	}
	if err := s.calls.shed(req, deadline); err != nil {
		s.refuse(err, req.GetTag())
		return
	}
	job := streamJob[Req]{req: req}
	if !deadline.IsZero() {
		job.ctx, job.cancel = context.WithDeadline(s.wire.Context(), deadline)
	} else {
		job.ctx, job.cancel = context.WithCancel(s.wire.Context())
	}
	s.mu.Lock()
	s.cancels[req.GetTag()] = job.cancel
	s.mu.Unlock()
	job.ctx = s.window.enter(job.ctx)
	s.window.start(job)
}

// refuse answers a request without the cost of a worker goroutine.
func (s *streamServer[Req]) refuse(err error, tag uint64) {
	refusal := s.calls.refusal(err, tag)
	s.notifier.failed(err)
	s.calls.answered(refusal, time.Now())
	s.send(refusal)
}

func (s *streamServer[Req]) abandon(tag uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.cancels[tag]; cancel != nil {
		cancel()
	}
}

func (s *streamServer[Req]) work(job streamJob[Req]) {
	began := time.Now()
	answer := s.answer(job.ctx, job.req)
	s.calls.answered(answer, began)
	s.mu.Lock()
	delete(s.cancels, job.req.GetTag())
	s.mu.Unlock()
	job.cancel()
	s.window.leave()
	dropLargeRead(answer, s.shared, s.maxMessage)
	s.send(answer)
}

// answer executes one command. It returns errors and panics as part of the response.
func (s *streamServer[Req]) answer(ctx context.Context, req Req) (answer proto.Message) {
	defer func() {
		if p := recover(); p != nil {
			method, _ := grpc.Method(ctx)
			answer = s.calls.refusal(recovered(s.log, method, p), req.GetTag())
		}
	}()
	answer, err := s.calls.answer(ctx, req)
	if err != nil {
		logUntyped(s.log, err)
		s.notifier.failed(err)
		return s.calls.refusal(err, req.GetTag())
	}
	return answer
}

// send writes a message to the stream, and blocks while the client is not reading. That delays only the
// commands of this stream, and does not affect other streams.
func (s *streamServer[Req]) send(message proto.Message) {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	_ = s.wire.SendMsg(message) // gRPC ends the stream with the error
}
