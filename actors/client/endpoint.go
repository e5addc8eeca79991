package client

import (
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"

	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

const (
	// avoidFor is how long a node that has failed is skipped, unless all nodes
	// have failed.
	avoidFor = time.Second
	// silentFor is how long a node may leave all attempts unanswered before new calls prefer other nodes.
	// This detects a lost machine, which never answers. A node that is merely slow is used again once an
	// attempt on it ends.
	silentFor = 500 * time.Millisecond

	// connectWait is how long calls wait for a new connection, or for the first lookup. Both then continue without them.
	connectWait = time.Second

	pingEvery      = 10 * time.Second
	pingTimeout    = 3 * time.Second
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = time.Second
	headerBytes    = 16 << 10

	// These are the sizes of gRPC's flow control windows, in bytes. They are fixed, because gRPC sizes dynamic
	// windows with pings, and a client that makes one call at a time would send a ping for almost every call.
	streamWindow     = 1 << 20
	connectionWindow = 4 << 20
)

// endpoint is one node's address with its connection.
type endpoint struct {
	address string
	conn    *grpc.ClientConn
	monitor *rpc.DialMonitor
	service writv1.EntityServiceClient
	// Reads have their own stream, so that large or waiting reads delay no command.
	commands sharedStream[*writv1.SubmitRequest, *writv1.SubmitResponse]
	reads    sharedStream[*writv1.ReadStreamRequest, *writv1.ReadStreamResponse]
	// name is the name that the node last reported on a shared stream. It is nil until the first report.
	name atomic.Pointer[string]
	// created is when the endpoint was created. The two times below are stored as nanoseconds since then on
	// the monotonic clock, so that a jump of the wall clock cannot make a node look unresponsive.
	created time.Time
	// avoid is the time until which new calls skip this node, because it has failed.
	avoid atomic.Int64
	// waitingSince is when the client began to wait for an answer from this node, or 0 if it is not waiting.
	// The end of any attempt resets it to 0, and the next attempt to start sets it again.
	waitingSince atomic.Int64
	// connected is set once a connection has succeeded.
	connected atomic.Bool
}

// newEndpoint creates a connection to one node. It dials with connect, unless Config.Dial is set.
func newEndpoint(address string, connect rpc.DialFunc, cfg Config, fence *epochFence) (*endpoint, error) {
	monitor, patience := rpc.NewDialMonitor(address), &rpc.Patience{Wait: connectWait}
	if cfg.Dial != nil {
		connect = cfg.Dial
	}
	redial := backoff.Config{BaseDelay: minRedialDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxRedialDelay}
	conn, err := grpc.NewClient("passthrough:///"+address, append(append(fence.dialOptions(), patience.Options(redial)...), // the dialer resolves names, at each dial
		monitor.Credentials(cfg.TLS, cfg.GetTLS),
		monitor.Dialer(patience.Dialer(connect, pingTimeout)), // bypasses proxies that the environment configures
		grpc.WithDisableRetry(),                               // only the client's own retry loop knows which retries are safe
		grpc.WithDisableServiceConfig(),
		rpc.RecordSent(),
		grpc.WithMaxHeaderListSize(headerBytes),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connectionWindow),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(cfg.MessageMax), grpc.MaxCallSendMsgSize(cfg.MessageMax)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingEvery, Timeout: pingTimeout}),
	)...)
	if err != nil {
		return nil, err
	}
	return &endpoint{created: time.Now(), address: address, conn: conn, monitor: monitor, service: writv1.NewEntityServiceClient(conn)}, nil
}

// at converts a time to the nanoseconds since the endpoint was created. It adds 1, so that 0 can mean "unset".
func (e *endpoint) at(now time.Time) int64 { return 1 + int64(now.Sub(e.created)) }

func (e *endpoint) markFailed(now time.Time) { e.avoid.Store(e.at(now.Add(avoidFor))) }

func (e *endpoint) markHealthy() {
	e.avoid.Store(0)
	e.connected.Store(true)
}

// beginAttempt records when the client began to wait for the node, unless it is waiting already. endAttempt
// clears that time.
func (e *endpoint) beginAttempt(now time.Time) { e.waitingSince.CompareAndSwap(0, e.at(now)) }
func (e *endpoint) endAttempt()                { e.waitingSince.Store(0) }

// avoided reports whether other nodes should be tried first.
func (e *endpoint) avoided(now time.Time) bool {
	return e.avoid.Load() > e.at(now) || e.silent(now) || e.down()
}

func (e *endpoint) silent(now time.Time) bool {
	waitingSince := e.waitingSince.Load()
	return waitingSince != 0 && waitingSince < e.at(now.Add(-silentFor))
}

// down reports whether the connection has failed and is not yet reestablished, so that a call would fail at
// once. gRPC keeps redialing in the background.
func (e *endpoint) down() bool {
	switch e.conn.GetState() {
	case connectivity.Ready:
		e.connected.Store(true)
		return false
	case connectivity.Idle: // before the first call, or after the connection has ended
		if !e.connected.Load() {
			return false
		}
		e.conn.Connect()
		return true
	case connectivity.Connecting:
		return e.connected.Load()
	case connectivity.TransientFailure, connectivity.Shutdown:
	}
	return true
}
