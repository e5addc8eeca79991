package route

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"writ/base/rpc"
	"writ/base/socket"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// busyNode takes a call and does not come back from it.
type busyNode struct {
	nodev1.UnimplementedAdminServiceServer
	asked chan struct{}
}

func (n *busyNode) AuditShard(ctx context.Context, _ *nodev1.AuditShardRequest) (*nodev1.AuditShardResponse, error) {
	close(n.asked)
	<-ctx.Done()
	return nil, ctx.Err()
}

// deadConn is a connection to a machine that may die: then nothing comes from it any
// more, and what is sent to it is not refused.
type deadConn struct {
	net.Conn
	dead *atomic.Bool
}

func (c deadConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.dead.Load() {
			return n, err
		}
	}
}

func (c deadConn) Write(b []byte) (int, error) {
	if c.dead.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// TestPassedOnCallsEndWithTheMachine covers that a call which is passed on does not
// wait for a machine that has died, before the call or while it is in progress.
func TestPassedOnCallsEndWithTheMachine(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		before bool
		limit  time.Duration
	}{
		"before":      {true, connectWait},
		"in progress": {false, pingInterval + pingTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &busyNode{asked: make(chan struct{})}
				var dead atomic.Bool
				dead.Store(tt.before)
				listener := bufconn.Listen(1 << 16)
				server := grpc.NewServer()
				nodev1.RegisterAdminServiceServer(server, n)
				go func() { _ = server.Serve(listener) }()
				defer server.Stop()
				pool, err := NewPool(PoolConfig{Addresses: addressBook{"n2": "n2:7400"}, Limits: rpc.DefaultLimits()})
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = pool.Close() }()
				pool.open = func(ctx context.Context, _ string) (net.Conn, error) {
					if dead.Load() {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					conn, err := listener.DialContext(ctx)
					return deadConn{conn, &dead}, err
				}
				conn, release, err := pool.ForOperator("n2", auth.Audit)
				if err != nil {
					t.Fatal(err)
				}
				defer release()
				began := time.Now()
				go func() {
					<-n.asked
					dead.Store(true)
				}()
				_, err = nodev1.NewAdminServiceClient(conn).AuditShard(t.Context(), &nodev1.AuditShardRequest{})
				if tt.before {
					close(n.asked) // nobody was asked
				}
				if took := time.Since(began); status.Code(err) != codes.Unavailable || took > tt.limit+time.Second {
					t.Errorf("after %v: %v", took, err)
				}
			})
		})
	}
}

// Operators' calls share a connection. They are not retried, so the first one after a node's restart must reach it.
func TestOperatorsCallReachesARestartedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, server := bufconn.Listen(1<<16), grpc.NewServer()
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()
		pool, err := NewPool(PoolConfig{Addresses: addressBook{"n2": "n2:7400"}, Limits: rpc.DefaultLimits()})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = pool.Close() }()
		var connections atomic.Int32
		var up atomic.Bool
		pool.open = func(ctx context.Context, _ string) (net.Conn, error) {
			if !up.Load() {
				return nil, net.ErrClosed
			}
			connections.Add(1)
			return listener.DialContext(ctx)
		}
		for i, want := range []codes.Code{codes.Unavailable, codes.Unimplemented, codes.Unimplemented} {
			up.Store(i > 0)
			conn, release, err := pool.ForOperator("n2", auth.View)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := nodev1.NewAdminServiceClient(conn).Status(t.Context(), &nodev1.StatusRequest{}); status.Code(err) != want {
				t.Errorf("call %d: %v, want %v", i, err, want)
			}
			release()
		}
		if n := connections.Load(); n != 1 {
			t.Errorf("the calls have opened %d connections", n)
		}
	})
}

// A node with such a link still wins elections, so its shards are available only if it can be called.
func TestNodeIsCalledOverASlowLink(t *testing.T) { virtual.Test(t, testNodeIsCalledOverASlowLink) }

func testNodeIsCalledOverASlowLink(t *testing.T) {
	network, server := virtual.NewNetwork(), grpc.NewServer()
	network.Latency = func(virtual.Link) time.Duration { return 400 * time.Millisecond }
	socket.Replace(network)
	nodev1.RegisterNodeServiceServer(server, &echoLeader{})
	listener, err := socket.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	pool, err := NewPool(PoolConfig{Addresses: addressBook{"leader": listener.Addr().String()}, Limits: rpc.DefaultLimits()})
	if err == nil {
		_, err = (&triangle{caller: pool}).submit(t.Context(), nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}
