package gateway_test

import (
	"context"
	"sync/atomic"
	"testing"

	"writ/base/model"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

// TestCallFollowsASplit: the router asks a sealed shard once, and then asks the child until it has a leader.
func TestCallFollowsASplit(t *testing.T) {
	t.Parallel()
	const unborn = 15 // more refusals than a placed shard is asked
	var atParent, atChild atomic.Int64
	host := echoes(1)
	answer := host.forward
	host.forward = func(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		switch {
		case req.GetShard() == accountShard():
			atParent.Add(1)
			return nil, model.ErrSealed(req.GetShard())
		case atChild.Add(1) <= unborn:
			return nil, model.Errorf(model.NotExecuted, "no replica")
		}
		return answer(c, req)
	}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(9), "n2": host}, leader: "n2", wait: route.DefaultLeaderWait * 10})
	for range 2 {
		_, err := c.client("n1").Submit(ctx(t), deposit("k"))
		must(t, err)
	}
	if atParent.Load() != 1 || atChild.Load() != unborn+2 {
		t.Errorf("%d calls to the parent and %d to the child", atParent.Load(), atChild.Load())
	}
}
