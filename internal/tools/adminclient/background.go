package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
	"writ/sharding/shardmap"
)

// Background is the plan of an admin operation that the cluster carries out in the background.
type Background struct {
	// Status is the latest status that Check or Apply has read, or nil.
	Status *nodev1.StatusResponse
	// Check sets Follows to a description of the operation, and Work to the number of shards that it concerns.
	Follows string
	Work    int
	// Done describes the finished operation, if there is more to say than that it is done.
	Done string

	cluster *Cluster
	leaving string // see [Cluster.Observe]
	check   func(*nodev1.StatusResponse) error
	send    func(context.Context, nodev1.AdminServiceClient) (accepted, error)
	left    func(*nodev1.StatusResponse) (int, error) // nil if there is nothing to wait for
}

// accepted is a response with the version of the meta state that contains the operation.
type accepted interface{ GetVersion() uint64 }

// Check returns why the cluster would refuse the operation. It changes nothing.
func (b *Background) Check(ctx context.Context) (err error) {
	b.Status, err = b.cluster.Status(ctx)
	if err = cmp.Or(err, KnowsShards(b.Status)); err != nil {
		return err
	}
	return b.check(b.Status)
}

// Apply starts the operation, and reports the remaining work until none is left or the wait is over. The progress is nil
// unless the cluster has accepted the operation.
func (b *Background) Apply(ctx context.Context, wait time.Duration, report func(left int)) (*Progress, error) {
	w := b.cluster.Observe(b.leaving)
	admin, err := w.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	res, err := b.send(ctx, admin)
	if err != nil {
		return nil, err
	}
	if b.left == nil {
		return &Progress{Done: true, Left: new(0)}, nil
	}
	w.version = max(w.version, res.GetVersion())
	progress, err := Await(ctx, wait, w.Status, func(s *nodev1.StatusResponse) (int, error) {
		b.Status = s
		left, err := b.left(s)
		report(left)
		return left, err
	})
	return &progress, err
}

// PlanNodeState plans to drain or remove a node, or to end its drain. The last needs no wait, because a node gets its
// leaderships back gradually.
func (c *Cluster) PlanNodeState(req *nodev1.SetNodeStateRequest) *Background {
	b, node := &Background{cluster: c}, req.GetNode()
	b.send = func(ctx context.Context, admin nodev1.AdminServiceClient) (accepted, error) {
		return admin.SetNodeState(ctx, req)
	}
	switch req.GetState() {
	case nodev1.NodeEntry_REMOVED:
		b.leaving, b.left = node, func(s *nodev1.StatusResponse) (int, error) { return HoldsOf(s, node), nil }
	case nodev1.NodeEntry_DRAINING:
		b.left = func(s *nodev1.StatusResponse) (int, error) { return DrainLeft(s, node) }
	case nodev1.NodeEntry_ACTIVE, nodev1.NodeEntry_STATE_UNSPECIFIED:
	}
	b.check = func(s *nodev1.StatusResponse) error {
		switch req.GetState() {
		case nodev1.NodeEntry_REMOVED:
			others := len(slices.DeleteFunc(NodeNames(s), func(name string) bool { return name == node }))
			b.Work = HoldsOf(s, node)
			b.Follows = fmt.Sprintf("would remove %s from %s, counting the meta group; %s would remain, and each shard would have %s",
				node, count(b.Work, "Raft group"), count(others, "node"), count(min(others, int(s.GetMeta().GetReplication())), "replica"))
		case nodev1.NodeEntry_DRAINING:
			b.Work = LeadsOf(s, node)
			b.Follows = fmt.Sprintf("would drain %s, and move %s", node, count(b.Work, "leadership"))
		case nodev1.NodeEntry_ACTIVE, nodev1.NodeEntry_STATE_UNSPECIFIED:
			b.Follows = node + " would accept replicas and leaderships again"
		}
		return cluster.CheckNodeState(s.GetMeta(), req)
	}
	return b
}

// PlanMove plans to move a replica or a leadership.
func (c *Cluster) PlanMove(move Move) *Background {
	what, req := "the leadership", &nodev1.MoveShardRequest{Shard: move.Shard, From: move.From, To: move.To}
	if move.From != "" {
		what = "the replica on " + move.From
	}
	return &Background{
		cluster: c, left: move.Left, Follows: fmt.Sprintf("shard %d: would move %s to %s", move.Shard, what, move.To),
		check: func(s *nodev1.StatusResponse) error { return cluster.CheckMove(s.GetMeta(), req) },
		send: func(ctx context.Context, admin nodev1.AdminServiceClient) (accepted, error) {
			return admin.MoveShard(ctx, req)
		},
	}
}

// Left counts the remaining steps of a move. It returns an error if the move can no longer finish.
func (c Move) Left(s *nodev1.StatusResponse) (int, error) {
	left := c.StepsLeft(ShardOf(s, c.Shard))
	if shards, err := shardmap.Of(s.GetMeta()); err == nil && shardmap.HasSplit(shards, c.Shard) {
		return left, fmt.Errorf("shard %d has split in the meantime: see writ cluster shards, and move its children instead", c.Shard)
	}
	if left > 0 && !c.Planned(s) {
		return left, fmt.Errorf("the cluster has since placed shard %d differently, to balance replicas and leaderships: see writ cluster shards", c.Shard)
	}
	return left, nil
}

// PlanSplit plans to split one shard, or to split shards up to a total. Its work is the number of shards afterwards.
func (c *Cluster) PlanSplit(req *nodev1.SplitRequest) *Background {
	b := &Background{cluster: c}
	b.send = func(ctx context.Context, admin nodev1.AdminServiceClient) (accepted, error) {
		return admin.Split(ctx, req)
	}
	b.check = func(s *nodev1.StatusResponse) (err error) {
		before := len(s.GetMeta().GetShards())
		_, b.Work, err = cluster.PreviewSplit(s.GetMeta(), req)
		b.Follows = fmt.Sprintf("the cluster would go from %d to %s", before, count(b.Work, "shard"))
		return err
	}
	b.left = func(s *nodev1.StatusResponse) (left int, err error) {
		meta, parent, requested := s.GetMeta(), req.GetParent(), false
		b.Done = "the cluster has " + count(len(meta.GetShards()), "shard")
		if to, ok := req.GetOrder().(*nodev1.SplitRequest_Total); ok {
			left, requested = max(0, int(to.Total)-len(meta.GetShards())), meta.GetSplitTarget() >= to.Total
		} else if slices.ContainsFunc(meta.GetShards(), func(p *nodev1.ShardPlacement) bool { return p.GetShard() == parent }) {
			left, requested = 1, slices.ContainsFunc(meta.GetSplits(), func(split *nodev1.Split) bool { return split.GetParent() == parent })
		} else {
			low, high := shardmap.Tree(meta).Children(parent)
			b.Done = fmt.Sprintf("shard %d has split into %d and %d\n%s", parent, low, high, b.Done)
		}
		if left > 0 && !requested {
			return left, errors.New("the split was cancelled, or replaced by another order: see writ cluster status")
		}
		return left, nil
	}
	return b
}
