package client

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	writv1 "writ/proto/writ/v1"
)

// lateVersion answers reads once their version has been reached.
type lateVersion struct {
	writv1.UnimplementedEntityServiceServer
	reached chan struct{}
}

func (n lateVersion) Read(ctx context.Context, req *writv1.ReadRequest) (*writv1.ReadResponse, error) {
	select {
	case <-n.reached:
		return &writv1.ReadResponse{Version: req.GetMinVersion()}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestWaitingReadsDoNotHinderCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, listener, server := lateVersion{reached: make(chan struct{})}, bufconn.Listen(32<<10), grpc.NewServer()
		writv1.RegisterEntityServiceServer(server, node)
		go func() { _ = server.Serve(listener) }()
		defer server.Stop()
		c, err := New(Config{
			Addresses: []string{"127.0.0.1:1"}, CallTimeout: time.Minute,
			Dial: func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		c.nodes.routes.Store(&writv1.Routes{Leaders: []string{"n1"}})
		var reads sync.WaitGroup
		for range 300 {
			reads.Go(func() {
				if _, err := c.Read(t.Context(), "account", "a", ReadOptions{MinVersion: 7}); err != nil {
					t.Error(err)
				}
			})
		}
		for second := range 20 {
			<-time.After(time.Second)
			avoided, routed, mayRetry := c.nodes.all()[0].avoided(time.Now()), c.nodes.routes.Load() != nil, c.retries.Take()
			if avoided || !routed || !mayRetry {
				t.Errorf("after %d s: node avoided %t, leaders known %t, retry allowed %t", second+1, avoided, routed, mayRetry)
			}
		}
		close(node.reached)
		reads.Wait()
	})
}
