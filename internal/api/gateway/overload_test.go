package gateway_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"writ/base/metastate"
	"writ/base/model"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

func TestPushback(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		hint        time.Duration
		attempts    string
		least, most int
	}{
		"the hint":            {7 * time.Second, "0", 7000, 7000},
		"the backoff":         {time.Millisecond, "2", 1440, 2160},
		"the longest backoff": {time.Millisecond, "999999999999", 4000, 6000},
		"beyond the deadline": {time.Hour, "x", -1, -1},
	} {
		_, client := single(t, fails(model.Errorf(model.Overloaded, "busy").Retry(tt.hint)))
		var trailer metadata.MD
		_, err := client.Submit(metadata.AppendToOutgoingContext(ctx(t), "grpc-previous-rpc-attempts", tt.attempts), deposit("k"), grpc.Trailer(&trailer))
		if ms, _ := strconv.Atoi(append(trailer.Get("grpc-retry-pushback-ms"), "")[0]); ms < tt.least || ms > tt.most {
			t.Errorf("%s: %v with the trailer %v", name, err, trailer)
		}
	}
}

// The routing table never changes here, so only a retry can find out that the leader serves again.
func TestForwardingRetriesHaveABudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const calls = 1000
		serves := time.Now().Add(route.DefaultLeaderWait - time.Millisecond)
		host := &counted{Executor: &fakeHost{forward: func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
			if time.Now().Before(serves) {
				return nil, model.Errorf(model.NotExecuted, "not yet")
			}
			return submitted(nil), nil
		}}}
		router, err := route.NewRouter(route.RouterConfig{
			Node: "n1", ClusterID: func() string { return clusterID }, Executor: host, Table: &fakeTable{shards: shards, leader: "n1"}, Peers: route.NewPeers(&route.Pool{}),
		})
		must(t, err)
		var calling sync.WaitGroup
		for range calls {
			calling.Go(func() {
				if _, err := router.Route(t.Context(), &nodev1.ForwardRequest{Tenant: "default", Call: &nodev1.ForwardRequest_Submit{Submit: deposit("k")}}); err != nil {
					t.Error(err)
				}
			})
		}
		calling.Wait()
		if n := host.forwards.Load(); n > 3*calls+150 {
			t.Errorf("%d calls made %d attempts", calls, n)
		}
	})
}

func TestRestoredClusterLetsGRPCRetryARefusal(t *testing.T) {
	t.Parallel()
	host := &counted{Executor: fails(model.Errorf(model.Overloaded, "busy"))}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": host}, leader: "n1", position: func() metastate.Position { return metastate.Position{Epoch: 1} }})
	address, _ := c.table.Address("n1")
	conn := dial(t, address, grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 2,
		"initialBackoff": "3600s", "maxBackoff": "3600s", "backoffMultiplier": 1, "retryableStatusCodes": ["RESOURCE_EXHAUSTED"]}}]}`))
	if _, err := writv1.NewEntityServiceClient(conn).Submit(ctx(t), deposit("k")); host.forwards.Load() != 2 {
		t.Errorf("%d attempts: %v", host.forwards.Load(), err)
	}
}
