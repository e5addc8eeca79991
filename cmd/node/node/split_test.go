package node_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

func (c *testCluster) orderSplit(req *nodev1.SplitRequest) *nodev1.SplitResponse {
	c.t.Helper()
	admin := c.admin()
	return eventually(c.t, func(ctx context.Context) (*nodev1.SplitResponse, error) { return admin.Split(ctx, req) })
}

func (c *testCluster) splitTo(total uint32) {
	c.t.Helper()
	c.orderSplit(&nodev1.SplitRequest{Order: &nodev1.SplitRequest_Total{Total: total}})
}

// awaitShards waits until every running node knows of this many shards, and has the files of its
// replicas of them and no others.
func (c *testCluster) awaitShards(want int) (meta *nodev1.MetaState) {
	c.t.Helper()
	for name := range c.nodes {
		admin := c.adminOf(name)
		meta = eventually(c.t, func(ctx context.Context) (*nodev1.MetaState, error) {
			st, err := admin.Status(ctx, &nodev1.StatusRequest{})
			if err != nil || len(st.GetMeta().GetShards()) != want || len(st.GetMeta().GetSplits()) > 0 {
				return nil, fmt.Errorf("%s has %d shards, want %d; splits %v: %w", name, len(st.GetMeta().GetShards()), want, st.GetSplits(), err)
			}
			local := slices.DeleteFunc(st.GetShards(), func(s *nodev1.ShardStatus) bool { return !s.GetLocal() })
			if files, _ := filepath.Glob(filepath.Join(c.dir, name, "shards", "*")); len(files) != len(local) {
				return nil, fmt.Errorf("%s has %d replicas and the files %v", name, len(local), files)
			}
			return st.GetMeta(), nil
		})
	}
	return meta
}

// auditSplit audits the shards that a meta state lists.
func (c *testCluster) auditSplit(meta *nodev1.MetaState) {
	c.t.Helper()
	admin := c.admin()
	for _, p := range meta.GetShards() {
		c.auditShard(admin, p.GetShard())
	}
}

// A client that divides the hashes evenly among the routes, as released ones do, finds the leaders
// of shards whose ranges differ.
func TestRoutesCoverSplitShards(t *testing.T) { virtual.Test(t, testRoutesCoverSplitShards) }

func testRoutesCoverSplitShards(t *testing.T) {
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.Shards = 2 })
	c.splitTo(3)
	shards, err := shardmap.Of(c.awaitShards(3))
	noError(t, err)
	admin, entities := c.admin(), writv1.NewEntityServiceClient(c.dial("n1"))
	eventually(t, func(ctx context.Context) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := entities.SubmitStream(ctx)
		if err != nil {
			return nil, err
		}
		_ = stream.Send(&writv1.SubmitRequest{Control: &writv1.StreamControl{Hello: true}}) // Recv reports a failure
		hello, err := stream.Recv()
		st, failed := admin.Status(ctx, &nodev1.StatusRequest{})
		if err = errors.Join(err, failed); err != nil {
			return nil, err
		}
		leaders := hello.GetNotice().GetRoutes().GetLeaders()
		if len(leaders) != 4 || len(slices.Compact(slices.Sorted(slices.Values(leaders)))) != 3 {
			return nil, fmt.Errorf("the routes are %q, want four that name three nodes", leaders)
		}
		for i := range 100 {
			ref := entity.Ref{Tenant: secured.Tenant, Kind: "account", ID: fmt.Sprint(i)}
			at, _ := shards.Index(shards.Locate(ref))
			if got, want := leaders[sharding.Locate(uint32(len(leaders)), ref)], st.GetShards()[at].GetLeader(); got != want {
				return nil, fmt.Errorf("%v is routed to %s, and led by %s", ref, got, want)
			}
		}
		return nil, nil
	})
}

// A sink that cannot repeat a call has calls in flight all the time. None is interrupted, which
// would park its lane.
func TestSplitWaitsForSinkCalls(t *testing.T) { virtual.Test(t, testSplitWaitsForSinkCalls) }

func testSplitWaitsForSinkCalls(t *testing.T) {
	const accounts, deposits = 8, 15
	var calls sync.Map
	var taken atomic.Int64
	receiver := virtual.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			return
		}
		if _, again := calls.LoadOrStore(r.Header.Get("Idempotency-Key"), true); again {
			t.Errorf("call %s was repeated", r.Header.Get("Idempotency-Key"))
		}
		select {
		case <-time.After(200 * time.Millisecond):
			taken.Add(1)
		case <-r.Context().Done():
			t.Errorf("call %s was interrupted", r.Header.Get("Idempotency-Key"))
		}
	}))
	defer receiver.Close()
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Shards = 1 }) // no leadership moves, which would interrupt calls too
	c.setDefinition(nodev1.Definition_SINK, fmt.Sprintf(`{"http": {"url": %q, "unknown": "park"}, "subscribe": {"account": ["writ.account.v1.Posted"]}}`, receiver.URL))
	cl := c.client()
	for i := range accounts * deposits {
		if _, err := cl.Submit(t.Context(), "account", fmt.Sprint(i%accounts), fmt.Sprint(i), eur(1), client.SubmitOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	c.splitTo(4)
	meta := c.awaitShards(4)
	testutil.WaitUntil(t, "all calls", func() bool { return taken.Load() == accounts*deposits || t.Failed() })
	c.auditSplit(meta)
}

// A node that joins makes shards split, and gets replicas of the children.
func TestShardsSplitForANewNode(t *testing.T) { virtual.Test(t, testShardsSplitForANewNode) }

func testShardsSplitForANewNode(t *testing.T) {
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.Shards, cfg.InitialNodes = 3, []string{"n1", "n2", "n3"} })
	c.orderSplit(&nodev1.SplitRequest{Order: &nodev1.SplitRequest_Auto{Auto: &nodev1.AutoSplitChange{
		Enabled: new(true), ShardsPerNode: new(uint32(1)), MinBytes: new(int64(0)),
	}}})
	c.names = append(c.names, "n4")
	c.restart("n4")
	c.awaitShards(4)
	testutil.WaitUntil(t, "three replicas on n4", func() bool {
		files, _ := filepath.Glob(filepath.Join(c.dir, "n4", "shards", "*"))
		return len(files) == 3
	})
	c.auditSplit(c.awaitShards(4))
}

// The shard that outgrows the maximum size splits. The one that has a hot entity does not.
func TestSizeSplitsAShardAndAHotEntityDoesNot(t *testing.T) {
	virtual.Test(t, testSizeSplitsAShardAndAHotEntityDoesNot)
}

func testSizeSplitsAShardAndAHotEntityDoesNot(t *testing.T) {
	const maxBytes, blobBytes = 4 << 20, 64 << 10
	blobs := entity.NewKind[*wrapperspb.BytesValue]("blob")
	entity.Handle(blobs, func(_ *entity.Context, _, cmd *wrapperspb.BytesValue) (*wrapperspb.BytesValue, error) {
		return cmd, nil
	})
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Kinds, cfg.Shards = []entity.Definer{blobs}, 2 })
	c.orderSplit(&nodev1.SplitRequest{Order: &nodev1.SplitRequest_Auto{Auto: &nodev1.AutoSplitChange{
		MaxBytes: new(int64(maxBytes)), MinBytes: new(int64(0)), ShardsPerNode: new(uint32(0)), MaxRate: new(uint32(1)), BusyFor: new(int64(0)),
	}}})
	cl, next := c.client(), 0
	entityIn := func(shard uint32) string {
		for next++; sharding.Locate(2, entity.Ref{Tenant: "default", Kind: "blob", ID: fmt.Sprint(next)}) != shard; {
			next++
		}
		return fmt.Sprint(next)
	}
	write := func(id string, bytes int) {
		value := make([]byte, bytes)
		_, _ = rand.Read(value) // so that it cannot be compressed
		if _, err := cl.Submit(t.Context(), "blob", id, rand.Text(), wrapperspb.Bytes(value), client.SubmitOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	hot := entityIn(0)
	for range 500 {
		write(hot, 1)
	}
	// Both need data, because a shard counts only up to twice the size of a typical one.
	for shard, bytes := range []int{maxBytes * 5 / 8, maxBytes * 5 / 4} {
		for range bytes / blobBytes {
			write(entityIn(uint32(shard)), blobBytes)
		}
	}
	meta := c.awaitShards(3)
	if shards, err := shardmap.Of(meta); err != nil || !slices.Equal(shards.Shards(), []uint32{0, 4, 5}) {
		t.Fatalf("want shard 0 and the children of shard 1: %v, %v", shards.Shards(), err)
	}
	c.auditSplit(meta)
}
