package actors_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// twoLeaders has the even shards on one node and the odd ones on another, and counts calls.
type twoLeaders struct {
	w       *world
	calls   atomic.Int64
	refused atomic.Int64 // a shard, or -1
}

func (*twoLeaders) LeaderOf(shard uint32) string { return fmt.Sprint("n", shard%2) }

func (c *twoLeaders) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
	c.calls.Add(1)
	return c.deliver(ctx, req, answered)
}

func (c *twoLeaders) deliver(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
	if c.refused.Load() == int64(req.GetShard()) {
		return model.Errorf(model.NotExecuted, "it has moved")
	}
	return c.w.rt.DeliverBatch(ctx, req, answered)
}

func (c *twoLeaders) DeliverBundle(ctx context.Context, node string, batches []*nodev1.DeliverBatchRequest, answered func(int, int, *nodev1.DeliverResponse, error), ended func(int, error)) {
	c.calls.Add(1)
	var each sync.WaitGroup
	for i, req := range batches {
		if c.LeaderOf(req.GetShard()) != node {
			c.w.t.Errorf("shard %d is in a bundle for %s", req.GetShard(), node)
		}
		each.Go(func() {
			ended(i, c.deliver(ctx, req, func(lane int, answer *nodev1.DeliverResponse, err error) { answered(i, lane, answer, err) }))
		})
	}
	each.Wait()
}

func TestShardsOfOneNodeShareACall(t *testing.T) {
	const shards, lanes, calls = 6, 60, 2
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		c := &twoLeaders{}
		c.refused.Store(-1)
		c.w = newWorld(t, worldConfig{shards: shards, kinds: []model.Definer{emitter("a"), kind("b", hooks{})}, change: func(cfg *actors.Config) {
			cfg.Transport = c
		}})
		expect := func(what string, events func(shard uint32) uint64) {
			t.Helper()
			<-time.After(time.Second)
			for i := range lanes {
				to := ref("b", fmt.Sprint(i))
				if _, stored := c.w.stored(to); stored.GetVersion() != events(c.w.shard(to)) {
					t.Fatalf("%s: %v in shard %d has %d events", what, to, c.w.shard(to), stored.GetVersion())
				}
			}
		}
		c.w.must(ref("a", "1"), "1", &text{Value: destinations("b", 0, lanes)})
		expect("at first", func(uint32) uint64 { return 1 })
		if c.calls.Load() != calls {
			t.Errorf("%d calls, want %d", c.calls.Load(), calls)
		}
		c.refused.Store(0)
		c.w.must(ref("a", "1"), "2", &text{Value: destinations("b", 0, lanes)})
		expect("while shard 0 refuses", func(shard uint32) uint64 { return 1 + uint64(min(shard, 1)) })
		c.refused.Store(-1)
		expect("afterwards", func(uint32) uint64 { return 2 })
	})
}
