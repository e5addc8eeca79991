package rpc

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

// A [Mux] multiplexes the commands of many callers on one gRPC stream, from the Go client to a node and between nodes.
// proto/writ/v1/entity.proto describes the protocol. Reads have streams of their own, which work in the same way.
//
// The stream is only an optimization, and no caller waits for one to open. If it cannot take a command at the moment,
// the caller makes a unary call. An older node, or a proxy that does not pass streams, therefore only reduces
// throughput.

const (
	// MaxMuxRequestBytes is the size of the largest request that a stream accepts. A larger request would delay
	// the ones after it. It could also exceed the node's message limit, which is at least 64 KiB, and gRPC
	// would then end the whole stream.
	MaxMuxRequestBytes = 60 << 10
	// lifetime is how long a stream accepts commands. Proxies end long calls (Envoy after 15 s), which would
	// leave the outcomes of all commands on the stream unknown.
	lifetime = 10 * time.Second
	// proxyBytes limits the bytes sent on one stream through a proxy. A proxy sees the stream as one request,
	// and nginx ends a request at 1 MiB. Each command counts as its size plus framingBytes.
	proxyBytes   = 1000 << 10
	framingBytes = 64
	// linger is how long to wait for the other side to end a stream that has no calls left.
	linger = time.Second
	// minPause and maxPause bound the wait before a new stream is opened after one was refused or broke. The
	// wait doubles with each failure.
	minPause = time.Second
	maxPause = time.Minute
)

// MuxResponse is a message that comes back on a stream.
type MuxResponse interface {
	GetTag() uint64
	GetNotice() *writv1.StreamNotice
}

// MuxConfig describes the streams of one connection.
type MuxConfig[Req proto.Message, Resp MuxResponse] struct {
	// Open begins a stream.
	Open func(ctx context.Context) (grpc.ClientStream, error)
	// Wrap builds the stream message for a request. The tag is the number that matches the request to its
	// response. The request is nil if the message only controls the stream, for example to abandon a call.
	Wrap func(req Req, tag uint64, control *writv1.StreamControl) proto.Message
	// New returns an empty response.
	New func() Resp
	// Routes, if set, is called whenever the node sends its list of shard leaders. It must not block.
	Routes func(*writv1.Routes)
}

// Mux sends commands on at most one stream at a time. It is safe for concurrent use.
type Mux[Req proto.Message, Resp MuxResponse] struct {
	cfg     MuxConfig[Req, Resp]
	current atomic.Pointer[stream[Req, Resp]] // the latest stream that the node has accepted
	streams sync.WaitGroup

	mu     sync.Mutex
	next   time.Time // the earliest time to open the next stream
	delays backoff.ExponentialBackOff
	closed bool
}

// NewMux returns a client that has no stream yet.
func NewMux[Req proto.Message, Resp MuxResponse](cfg MuxConfig[Req, Resp]) *Mux[Req, Resp] {
	return &Mux[Req, Resp]{cfg: cfg, delays: backoff.ExponentialBackOff{InitialInterval: minPause, Multiplier: 2, MaxInterval: maxPause}}
}

// SendStatus says whether a request may have been sent.
type SendStatus int

const (
	// Declined means that the request has not left this process, so the caller should make a unary call.
	Declined SendStatus = iota
	// Sent means that the node may have received the request, even if the call failed.
	Sent
)

// Call sends a request on the current stream and waits for its response. If the request was not sent, for
// example because there is no stream or ctx has already ended, Call returns Declined and no error.
//
// Otherwise it returns Sent, and any error is a gRPC status: CANCELLED or DEADLINE_EXCEEDED if ctx ended
// during the wait, or UNAVAILABLE if the stream broke. The request may be reused once Call has returned.
func (c *Mux[Req, Resp]) Call(ctx context.Context, req Req) (Resp, SendStatus, error) {
	return c.CallExpecting(ctx, "", req)
}

// CallExpecting is like Call, and has the request refused unless it acts for the given tenant. An older node does not
// check that.
func (c *Mux[Req, Resp]) CallExpecting(ctx context.Context, tenant string, req Req) (resp Resp, sendStatus SendStatus, err error) {
	s, size := c.current.Load(), proto.Size(req)
	if s == nil || ctx.Err() != nil || size > MaxMuxRequestBytes {
		return resp, Declined, nil
	}
	if s.budget.Add(-int64(size+len(tenant)+framingBytes)) < 0 {
		c.replace(s)
		return resp, Declined, nil
	}
	return s.call(ctx, tenant, req)
}

// Replace stops sending new commands on the current stream, if there is one, and lets Prepare open the next
// stream at once. Commands in progress still finish on the old stream.
func (c *Mux[Req, Resp]) Replace() {
	if s := c.current.Load(); s != nil {
		c.replace(s)
	}
}

// replace stops sending new commands on s before its lifetime is over, and lets Prepare open the next stream
// at once.
func (c *Mux[Req, Resp]) replace(s *stream[Req, Resp]) {
	c.mu.Lock()
	if c.current.CompareAndSwap(s, nil) {
		c.next = time.Time{}
	}
	c.mu.Unlock()
	// Retire the stream only after the CompareAndSwap above. A retired stream without calls ends at once and
	// clears c.current. If that happened first, the CompareAndSwap would fail and c.next would not be reset,
	// which would delay the next stream.
	s.retire()
}

// Prepare opens a new stream in the background if one is due. A stream is due once the previous one has
// reached its lifetime or was replaced, or, after a failure, once the backoff delay has passed. Call Prepare
// after a unary call has succeeded, which shows that the node is reachable and that there is traffic.
func (c *Mux[Req, Resp]) Prepare() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); !c.closed && !now.Before(c.next) {
		c.next = now.Add(lifetime)
		c.streams.Go(c.run)
	}
}

func (c *Mux[Req, Resp]) run() {
	s := newStream(&c.cfg)
	orderly := s.run(func() { c.current.Store(s) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.current.CompareAndSwap(s, nil) && c.current.Load() != nil {
		return // a newer stream is already in use
	}
	if orderly {
		c.delays.Reset()
		return
	}
	c.next = time.Now().Add(c.delays.NextBackOff())
}

// Close waits for the streams to end. The caller must close their gRPC connection first.
func (c *Mux[Req, Resp]) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.streams.Wait()
}
