package rpc

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"writ/base/socket"
)

// DialFunc opens a connection to an address.
type DialFunc = func(ctx context.Context, address string) (net.Conn, error)

// StillConnecting ends the message of a call that has stopped waiting for its connection.
const StillConnecting = "still connecting"

// Patience makes one gRPC channel give its lookups and handshakes [socket.ConnectTimeout], although its calls wait for
// them only briefly. A call can thus move on to another node, while the slow attempt continues.
type Patience struct {
	// Wait is the time from the start of an attempt after which calls fail as UNAVAILABLE, without being sent.
	Wait time.Duration

	began atomic.Pointer[time.Time] // when the current connection was begun, or nil
}

// Options returns the options of the channel, whose dialer must come from [Patience.Dialer].
func (p *Patience) Options(redial backoff.Config) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: socket.ConnectTimeout}),
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if err := p.await(ctx, conn); err != nil {
				return err
			}
			return invoke(ctx, method, req, reply, conn, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			if err := p.await(ctx, conn); err != nil {
				return nil, err
			}
			return open(ctx, desc, conn, method, opts...)
		}),
	}
}

// Dialer returns a dialer that calls connect again whenever Wait has passed without a byte from the server. That finds
// a node which has returned, or the next one behind a load balancer. A connection ends when its data stays
// unacknowledged for userTimeout, which gRPC itself sets only on a bare *net.TCPConn.
func (p *Patience) Dialer(connect DialFunc, userTimeout time.Duration) DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		began := new(time.Now())
		p.began.Store(began)
		ended := func() { p.began.CompareAndSwap(began, nil) }
		open := func(ctx context.Context, _ int) (net.Conn, error) {
			conn, err := connect(ctx, address)
			if err == nil {
				socket.SetUserTimeout(conn, userTimeout)
			}
			return conn, err
		}
		conn, err := socket.Hedge(ctx, p.Wait, open)
		if err != nil {
			ended()
			return nil, err
		}
		return newGreetingConn(ctx, conn, p.Wait, open, ended), nil
	}
}

func (p *Patience) await(ctx context.Context, conn *grpc.ClientConn) error {
	if conn.GetState() == connectivity.Ready {
		return nil
	}
	wait := p.Wait
	if began := p.began.Load(); began != nil && conn.GetState() == connectivity.Connecting {
		wait -= time.Since(*began)
	}
	if AwaitReady(ctx, conn, wait) || ctx.Err() != nil { // gRPC reports the end of the context
		return nil
	}
	return status.Errorf(codes.Unavailable, "no node answers at %s: %s", conn.Target()[len("passthrough:///"):], StillConnecting)
}

// AwaitReady makes a channel connect, and reports whether that has succeeded or failed within the given time.
func AwaitReady(ctx context.Context, conn *grpc.ClientConn, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		state := conn.GetState()
		if state != connectivity.Idle && state != connectivity.Connecting {
			return true
		}
		conn.Connect()
		if !conn.WaitForStateChange(ctx, state) {
			return false
		}
	}
}
