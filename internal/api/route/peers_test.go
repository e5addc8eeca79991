package route

import (
	"testing"

	"google.golang.org/grpc"

	"writ/internal/base/apilimits"
	"writ/internal/base/platform/socket"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// A node takes its former path only toward a node that lacks a method, and never because of another failure.
func TestAMissingMethodIsRecognized(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		server := grpc.NewServer()
		nodev1.RegisterNodeServiceServer(server, &echoLeader{})
		listener, err := socket.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }()
		pool, err := NewPool(PoolConfig{Addresses: addressBook{"old": listener.Addr().String()}, Limits: apilimits.DefaultLimits()})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := NewPeers(pool).Redeliver(t.Context(), "old", &nodev1.RedeliverRequest{}); !Unimplemented(err) {
			t.Errorf("a node without the method answers %v", err)
		}
		server.Stop()
		if _, err := NewPeers(pool).Redeliver(t.Context(), "old", &nodev1.RedeliverRequest{}); err == nil || Unimplemented(err) {
			t.Errorf("a stopped node answers %v", err)
		}
	})
}
