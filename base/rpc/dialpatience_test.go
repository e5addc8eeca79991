package rpc

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"writ/base/syncutil"
)

// delayed is a connection whose server is silent until a time.
type delayed struct {
	net.Conn
	until  time.Time
	closed context.Context //nolint:containedctx // it ends with the connection
	close  context.CancelFunc
}

func (d delayed) Read(b []byte) (int, error) {
	syncutil.Sleep(d.closed, time.Until(d.until))
	return d.Conn.Read(b)
}

func (d delayed) Close() error {
	d.close()
	return d.Conn.Close()
}

func TestCallsLeaveASlowConnectionThatContinues(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		lookup, firstGreeting, greeting, ready time.Duration
	}{
		"a slow lookup":                   {lookup: 10 * s, ready: 10 * s},
		"a slow handshake":                {firstGreeting: 12 * s, greeting: 12 * s, ready: 12 * s},
		"a frozen node behind a balancer": {firstGreeting: time.Hour, greeting: s / 2, ready: s + s/2},
	} {
		synctest.Test(t, func(t *testing.T) {
			listener, server := bufconn.Listen(1<<16), grpc.NewServer()
			healthv1.RegisterHealthServer(server, health.NewServer())
			go func() { _ = server.Serve(listener) }()
			defer server.Stop()
			var dials atomic.Int32
			patience := &Patience{Wait: s}
			connect := patience.Dialer(func(ctx context.Context, _ string) (net.Conn, error) {
				silence := c.greeting
				if dials.Add(1) == 1 {
					silence = c.firstGreeting
				}
				if !syncutil.Sleep(ctx, c.lookup) {
					return nil, ctx.Err()
				}
				conn, err := listener.DialContext(ctx)
				closed, cancel := context.WithCancel(t.Context())
				return delayed{conn, time.Now().Add(silence), closed, cancel}, err
			}, s)
			conn, err := grpc.NewClient("passthrough:///node:1", append(patience.Options(backoff.DefaultConfig),
				grpc.WithContextDialer(connect), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			began := time.Now()
			callAt := func(at time.Duration) error {
				syncutil.Sleep(t.Context(), at-time.Since(began))
				_, err := healthv1.NewHealthClient(conn).Check(t.Context(), &healthv1.HealthCheckRequest{})
				return err
			}
			for range 2 { // the second does not wait again
				if err := callAt(0); err == nil || !strings.HasSuffix(err.Error(), "node:1: "+StillConnecting) || time.Since(began) != s {
					t.Errorf("%s: after %v: %v", name, time.Since(began), err)
				}
			}
			if err := callAt(c.ready + time.Millisecond); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
