package adminclient

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"writ/base/model"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// laggingReplica refuses its first compactions at once, as during an election, and the others after a minute.
type laggingReplica struct {
	nodev1.UnimplementedAdminServiceServer
	calls atomic.Int64
}

const quickRefusals = 3

func (r *laggingReplica) CompactReplica(ctx context.Context, _ *nodev1.CompactReplicaRequest) (*nodev1.CompactReplicaResponse, error) {
	if r.calls.Add(1) > quickRefusals {
		syncutil.Sleep(ctx, time.Minute)
	}
	return nil, rpc.ToStatus(model.Errorf(model.NotExecuted, "it has not caught up with a leader"))
}

func TestOnlyQuickRefusalsOfACompactionAreRepeated(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		replica, server := &laggingReplica{}, grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}))
		nodev1.RegisterAdminServiceServer(server, replica)
		listener, err := socket.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }()
		cluster := NewCluster(Config{Addresses: []string{listener.Addr().String(), listener.Addr().String()}})
		defer cluster.Close()
		conn := cluster.Conn(func(context.Context, grpc.ClientConnInterface) error { return nil })
		_, err = nodev1.NewAdminServiceClient(conn).CompactReplica(t.Context(), &nodev1.CompactReplicaRequest{})
		if calls := replica.calls.Load(); err == nil || calls != quickRefusals+1 {
			t.Errorf("after %d calls, want %d: %v", calls, quickRefusals+1, err)
		}
	})
}
