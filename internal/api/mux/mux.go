package mux

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

const (
	// MaxRequestBytes is the largest request that a stream takes, bytes. A larger
	// one would delay those after it, and one over the node's limit, which is
	// never below 64 KiB, would make gRPC end the stream for all.
	MaxRequestBytes = 60 << 10
	// lifetime is for how long a stream takes commands. Proxies cut calls that last long
	// (Envoy after 15 s), which would leave the outcomes of all commands on them unknown.
	lifetime = 10 * time.Second
	// proxyBytes is how much is sent on one stream through a proxy, to which the stream is
	// one request: nginx cuts that at 1 MiB. Each command counts with framingBytes more.
	proxyBytes   = 1000 << 10
	framingBytes = 64
	// linger is how long the other side may take to end a stream that nobody waits on.
	linger = time.Second
	// The pause after a stream that was refused or broke doubles between these.
	minPause = time.Second
	maxPause = time.Minute
)

// Response is a message that comes back on a stream.
type Response interface {
	GetTag() uint64
	GetNotice() *writv1.StreamNotice
}

// Config describes the streams of one connection.
type Config[Req proto.Message, Resp Response] struct {
	// Open begins a stream.
	Open func(ctx context.Context) (grpc.ClientStream, error)
	// Wrap makes the message for a request, which is nil for control alone.
	Wrap func(req Req, tag uint64, control *writv1.StreamControl) proto.Message
	// New makes an empty response.
	New func() Resp
	// Routes, if set, is given the routes that the node tells. It must not block.
	Routes func(*writv1.Routes)
}

// Client keeps at most one stream that takes commands. It is safe for concurrent use.
type Client[Req proto.Message, Resp Response] struct {
	cfg     Config[Req, Resp]
	current atomic.Pointer[stream[Req, Resp]] // the latest one that the node has accepted
	streams sync.WaitGroup

	mu     sync.Mutex
	next   time.Time // no stream is opened before
	delays backoff.ExponentialBackOff
	closed bool
}

// New makes a client without a stream.
func New[Req proto.Message, Resp Response](cfg Config[Req, Resp]) *Client[Req, Resp] {
	return &Client[Req, Resp]{cfg: cfg, delays: backoff.ExponentialBackOff{InitialInterval: minPause, Multiplier: 2, MaxInterval: maxPause}}
}

// SendStatus says whether a request may have been sent.
type SendStatus int

const (
	// Declined means that the request has not left this process: make a unary call.
	Declined SendStatus = iota
	// Sent means that the node may have the request, also if the call failed.
	Sent
)

// Call sends a request and waits for its answer. The error is a gRPC status: that of ctx,
// or UNAVAILABLE if the stream broke. The request is not read after Call has returned.
func (c *Client[Req, Resp]) Call(ctx context.Context, req Req) (resp Resp, sendStatus SendStatus, err error) {
	s, size := c.current.Load(), proto.Size(req)
	if s == nil || ctx.Err() != nil || size > MaxRequestBytes {
		return resp, Declined, nil
	}
	if s.budget.Add(-int64(size+framingBytes)) < 0 {
		c.replace(s)
		return resp, Declined, nil
	}
	return s.call(ctx, req)
}

// Replace retires the current stream, if there is one, and makes the next one due.
func (c *Client[Req, Resp]) Replace() {
	if s := c.current.Load(); s != nil {
		c.replace(s)
	}
}

// replace retires a stream before its time, and makes the next one due.
func (c *Client[Req, Resp]) replace(s *stream[Req, Resp]) {
	c.mu.Lock()
	if c.current.CompareAndSwap(s, nil) {
		c.next = time.Time{}
	}
	c.mu.Unlock()
	// Last: an idle stream ends at once, and run would clear current without making the next one due.
	s.retire()
}

// Prepare opens a stream in the background, if one is due. Call it when a unary call has
// been answered: then there is a node, and a need.
func (c *Client[Req, Resp]) Prepare() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); !c.closed && !now.Before(c.next) {
		c.next = now.Add(lifetime)
		c.streams.Go(c.run)
	}
}

func (c *Client[Req, Resp]) run() {
	s := newStream(&c.cfg)
	orderly := s.run(func() { c.current.Store(s) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.current.CompareAndSwap(s, nil) && c.current.Load() != nil {
		return // its successor works
	}
	if orderly {
		c.delays.Reset()
		return
	}
	c.next = time.Now().Add(c.delays.NextBackOff())
}

// Close waits for the streams to end. Their connection must have been closed.
func (c *Client[Req, Resp]) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.streams.Wait()
}
