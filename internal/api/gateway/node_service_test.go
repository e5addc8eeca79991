package gateway_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

func TestNodeServiceChecks(t *testing.T) {
	t.Parallel()
	host := &counted{Executor: echoes(1)}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": host}, leader: "n1"})
	peers := c.peers["n1"]
	forward := func() *nodev1.ForwardRequest {
		return &nodev1.ForwardRequest{
			ClusterId: clusterID, Shard: accountShard(), Tenant: "default",
			Call: &nodev1.ForwardRequest_Submit{Submit: deposit("k")},
		}
	}
	deliver := func() *nodev1.DeliverRequest {
		return &nodev1.DeliverRequest{ClusterId: clusterID, Shard: accountShard(), Rows: batch().GetRows()}
	}
	tests := map[string]struct {
		forward func(*nodev1.ForwardRequest)
		deliver func(*nodev1.DeliverRequest)
		want    model.Reason
	}{
		"good":          {func(*nodev1.ForwardRequest) {}, func(*nodev1.DeliverRequest) {}, ""},
		"other cluster": {func(r *nodev1.ForwardRequest) { r.ClusterId = "c-2" }, func(r *nodev1.DeliverRequest) { r.ClusterId = "c-2" }, model.NotExecuted},
		"no cluster":    {func(r *nodev1.ForwardRequest) { r.ClusterId = "" }, func(r *nodev1.DeliverRequest) { r.ClusterId = "" }, model.NotExecuted},
		"other shard":   {func(r *nodev1.ForwardRequest) { r.Shard++ }, func(r *nodev1.DeliverRequest) { r.Shard++ }, model.NotExecuted},
		"no tenant":     {func(r *nodev1.ForwardRequest) { r.Tenant = "" }, func(r *nodev1.DeliverRequest) { r.Rows = nil }, model.Invalid},
		"no entity":     {func(r *nodev1.ForwardRequest) { r.Call = nil }, func(r *nodev1.DeliverRequest) { r.Rows = []*recordv1.Row{{}} }, model.Invalid},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			before := host.forwards.Load() + host.delivers.Load()
			f, d := forward(), deliver()
			tt.forward(f)
			tt.deliver(d)
			err := reached(func() error { _, err := peers.Forward(ctx(t), "n1", f); return err })
			err2 := reached(func() error { _, err := deliverTo(ctx(t), peers, "n1", d); return err })
			if model.ReasonOf(err) != tt.want || model.ReasonOf(err2) != tt.want {
				t.Errorf("got %v and %v, want %s", err, err2, tt.want)
			}
			if calls := host.forwards.Load() + host.delivers.Load() - before; tt.want != "" && calls != 0 {
				t.Errorf("%d calls reached the host", calls)
			}
		})
	}
}

// reached calls until a node has been reached: a busy machine may take longer to connect
// than a node waits.
func reached(call func() error) (err error) {
	for range 30 {
		if err = call(); err == nil || !strings.Contains(err.Error(), "i/o timeout") {
			break
		}
	}
	return err
}

func TestControl(t *testing.T) {
	t.Parallel()
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(1), "n2": echoes(2)}})
	peers := c.peers["n1"]
	promise, err := peers.Promise(ctx(t), "n2", &nodev1.PromiseRequest{From: "n1"})
	must(t, err)
	register, err := peers.Register(ctx(t), "n2", &nodev1.RegisterRequest{Node: "n1"})
	must(t, err)
	replica, err := peers.ReplicaStatus(ctx(t), "n2", &nodev1.ReplicaStatusRequest{ClusterId: clusterID, Audit: "a1"})
	must(t, err)
	if promise.GetNode() != "n1" || register.GetLeader() != "n1" || replica.GetReason() != "a1" {
		t.Errorf("got %v, %v, %v", promise, register, replica)
	}
	// Promise and Register may come before the cluster has an id; the others not.
	_, err = peers.ReplicaStatus(ctx(t), "n2", &nodev1.ReplicaStatusRequest{})
	_, err2 := peers.NoteCrashes(ctx(t), "n2", &nodev1.NoteCrashesRequest{ClusterId: "c-2"})
	if model.ReasonOf(err) != model.NotExecuted || model.ReasonOf(err2) != model.NotExecuted {
		t.Errorf("got %v, %v", err, err2)
	}
}

// TestNodeMoves: a node that comes back under another address is called there;
// a call in progress at the old one is not disturbed.
func TestNodeMoves(t *testing.T) {
	t.Parallel()
	entered, finish := make(chan struct{}), make(chan struct{})
	old := echoes(1)
	answer := old.forward
	old.forward = func(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		close(entered)
		<-finish
		return answer(c, req)
	}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": fails(errors.New("not me")), "n2": old}, leader: "n2"})
	moved := start(t, setup{hosts: map[string]route.Executor{"n2": echoes(2)}, leader: "n2"})
	type result struct {
		version uint64
		err     error
	}
	first := make(chan result, 1)
	go func() {
		resp, err := c.client("n1").Submit(ctx(t), deposit("k"))
		first <- result{resp.GetVersion(), err}
	}()
	<-entered
	c.table.move("n2", moved.table.addresses["n2"])
	resp, err := c.client("n1").Submit(ctx(t), deposit("k2"))
	must(t, err)
	close(finish)
	if r := <-first; r.err != nil || r.version != 1 || resp.GetVersion() != 2 {
		t.Errorf("old %+v, new version %d", r, resp.GetVersion())
	}
}

func TestClosedPool(t *testing.T) {
	t.Parallel()
	table := &fakeTable{addresses: map[string]string{"n1": freeAddress(t)}}
	pool, err := route.NewPool(route.PoolConfig{Addresses: table, Limits: rpc.DefaultLimits()})
	must(t, err)
	must(t, pool.Close())
	_, err = route.NewPeers(pool).Promise(ctx(t), "n1", &nodev1.PromiseRequest{})
	if model.ReasonOf(err) != model.NotExecuted {
		t.Errorf("got %v", err)
	}
}

// TestLargestBatch: a message between nodes holds an event of the largest size,
// and one that is too large fails by itself, without taking the link along.
func TestLargestBatch(t *testing.T) {
	t.Parallel()
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(1), "n2": echoes(2)}, leader: "n2"})
	row := func(size int) *nodev1.DeliverRequest {
		req := batch()
		req.GetRows()[0].Event = &recordv1.Payload{Data: make([]byte, size)}
		return req
	}
	_, err := deliver(ctx(t), c.routers["n1"], row(c.limits.Command))
	must(t, err)
	_, err = deliver(ctx(t), c.routers["n1"], row(c.limits.Message))
	if err == nil {
		t.Error("a message over the limit was taken")
	}
	_, err = deliver(ctx(t), c.routers["n1"], row(10))
	must(t, err)
	if code, _, _, _ := info(rpc.ToStatus(err)); code != codes.OK {
		t.Errorf("got %v", err)
	}
}
