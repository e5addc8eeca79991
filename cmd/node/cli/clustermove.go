package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
	"writ/sharding/shardmap"
)

// waitFlags set how long a subcommand waits for its operation, and how it prints the result.
type waitFlags struct {
	target      `embed:""`
	Wait        time.Duration `default:"10m" help:"How long to wait for the operation to complete. With 0, return as soon as the cluster has accepted it."`
	changeFlags `embed:"" set:"json=one JSON object at the end. Progress goes to standard error"`
}

// nodeResult is the JSON output of drain and remove.
type nodeResult struct {
	Node  string `json:"node"`
	State string `json:"state"`
	adminclient.Progress
}

// moveResult is the JSON output of move. From is empty if only the leadership moves. Leader and Voters are
// empty while they are unknown.
type moveResult struct {
	Shard  uint32   `json:"shard"`
	From   string   `json:"from"`
	To     string   `json:"to"`
	Leader string   `json:"leader"`
	Voters []string `json:"voters"`
	adminclient.Progress
}

// clusterDrainCommand moves all leaderships off a node.
type clusterDrainCommand struct {
	waitFlags `embed:""`
	Node      string `arg:"" help:"Name of the node."`
	Undo      bool   `help:"End the drain, so that the node accepts replicas and leaderships again."`
}

func (c *clusterDrainCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	if c.Undo { // do not wait for the node to get its leaderships back, which happens gradually
		return c.setState(ctx, std, c.Node, nodev1.NodeEntry_ACTIVE, nil)
	}
	return c.setState(ctx, std, c.Node, nodev1.NodeEntry_DRAINING, adminclient.DrainLeft)
}

// clusterRemoveCommand removes a node from the cluster.
type clusterRemoveCommand struct {
	waitFlags `embed:""`
	Node      string `arg:"" help:"Name of the node."`
}

func (c *clusterRemoveCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	c.warnOfSeeds(ctx, std)
	return c.setState(ctx, std, c.Node, nodev1.NodeEntry_REMOVED, func(s *nodev1.StatusResponse, node string) (int, error) {
		return adminclient.HoldsOf(s, node), nil
	})
}

// warnOfSeeds names the nodes whose seeds will lead to no member.
func (c *clusterRemoveCommand) warnOfSeeds(ctx context.Context, std streams) {
	s, _ := c.cluster.StatusWith(ctx, &nodev1.StatusRequest{WithoutNode: c.Node}) // the removal reports a cluster that does not answer
	if affected := s.GetStaleSeeds(); len(affected) > 0 {
		fmt.Fprintf(std.err, "warning: without %s, no seed of %s leads to a member, so they would not find the cluster after a restart of all nodes: name current nodes in their --join\n",
			c.Node, strings.Join(affected, ", "))
	}
}

// previewState prints what a change of a node's state would move. Its result has the node's present state.
func (f *waitFlags) previewState(ctx context.Context, std streams, req *nodev1.SetNodeStateRequest) (any, error) {
	s, err := statusToPreview(ctx, f.cluster)
	if err != nil {
		return nil, err
	}
	if err := cluster.CheckNodeState(s.GetMeta(), req); err != nil {
		return nil, err
	}
	node, left, others := req.GetNode(), 0, 0
	for name, entry := range s.GetMeta().GetNodes() {
		if name != node && entry.GetState() != nodev1.NodeEntry_REMOVED {
			others++
		}
	}
	switch req.GetState() {
	case nodev1.NodeEntry_REMOVED:
		left = adminclient.HoldsOf(s, node)
		fmt.Fprintf(std.out, "would remove %s from %s, counting the meta group; %s would remain, and each shard would have %s\n",
			node, count(left, "Raft group"), count(others, "node"), count(min(others, int(s.GetMeta().GetReplication())), "replica"))
	case nodev1.NodeEntry_DRAINING:
		left = adminclient.LeadsOf(s, node)
		fmt.Fprintf(std.out, "would drain %s, and move %s\n", node, count(left, "leadership"))
	case nodev1.NodeEntry_ACTIVE, nodev1.NodeEntry_STATE_UNSPECIFIED:
		fmt.Fprintf(std.out, "%s would accept replicas and leaderships again\n", node)
	}
	state := strings.ToLower(s.GetMeta().GetNodes()[node].GetState().String())
	return nodeResult{Node: node, State: state, Left: &left}, nil
}

// setState asks the cluster to set a node's state. It then polls the cluster's status until the function
// "left", which counts the shards that still have to move, returns 0. If that function is nil, setState does
// not wait.
func (f *waitFlags) setState(ctx context.Context, std streams, node string, state nodev1.NodeEntry_State, left func(s *nodev1.StatusResponse, node string) (int, error)) (any, error) {
	req, leaving := &nodev1.SetNodeStateRequest{Node: node, State: state}, ""
	if f.DryRun {
		return f.previewState(ctx, std, req)
	}
	if state == nodev1.NodeEntry_REMOVED {
		leaving = node
	}
	w := f.cluster.Observe(leaving)
	admin, err := w.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	requested, err := admin.SetNodeState(ctx, req)
	if err != nil {
		return nil, err
	}
	done := adminclient.Progress{Done: true, Left: new(0)}
	if left != nil {
		w.Require(requested.GetVersion())
		done, err = f.await(ctx, std, "shards moved", w, func(s *nodev1.StatusResponse) (int, error) { return left(s, node) })
	}
	return nodeResult{Node: node, State: strings.ToLower(state.String()), Progress: done}, printProgress(std, done, err)
}

// printProgress says how far an operation has come, unless it has failed. It returns err.
func printProgress(std streams, done adminclient.Progress, err error) error {
	switch {
	case err != nil:
		return err
	case done.Done:
		fmt.Fprintln(std.out, "done")
	default:
		fmt.Fprintln(std.out, "accepted; the operation continues in the background")
	}
	return nil
}

// clusterMoveCommand moves one replica, or only the leadership.
type clusterMoveCommand struct {
	waitFlags `embed:""`
	Shard     uint32 `arg:"" help:"Number of the shard."`
	From      string `help:"Node to move the replica from. If omitted, only the leadership moves, and --to must already hold a replica."`
	To        string `required:"" help:"Node to move the replica or the leadership to."`
}

func (c *clusterMoveCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	req := &nodev1.MoveShardRequest{Shard: c.Shard, From: c.From, To: c.To}
	result := moveResult{Shard: c.Shard, From: c.From, To: c.To, Voters: []string{}}
	if c.DryRun {
		s, err := statusToPreview(ctx, c.cluster)
		if err = cmp.Or(err, cluster.CheckMove(s.GetMeta(), req)); err != nil {
			return nil, err
		}
		what := "the leadership"
		if c.From != "" {
			what = "the replica on " + c.From
		}
		fmt.Fprintf(std.out, "shard %d: would move %s to %s\n", c.Shard, what, c.To)
		return result, nil
	}
	w := c.cluster.Observe("")
	admin, err := w.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	requested, err := admin.MoveShard(ctx, req)
	if err != nil {
		return nil, err
	}
	w.Require(requested.GetVersion())
	move := adminclient.Move{Shard: c.Shard, From: c.From, To: c.To}
	done, err := c.await(ctx, std, "steps of the move", w, func(s *nodev1.StatusResponse) (int, error) {
		now := adminclient.ShardOf(s, c.Shard)
		result.Leader, result.Voters = now.GetLeader(), append([]string{}, now.GetVoters()...)
		return stepsLeft(move, s)
	})
	result.Progress = done
	return result, printProgress(std, done, err)
}

// stepsLeft counts the remaining steps of a move. It returns an error if the move can no longer finish.
func stepsLeft(move adminclient.Move, s *nodev1.StatusResponse) (int, error) {
	left := move.StepsLeft(adminclient.ShardOf(s, move.Shard))
	if shards, err := shardmap.Of(s.GetMeta()); err == nil && shardmap.HasSplit(shards, move.Shard) {
		return left, fmt.Errorf("shard %d has split in the meantime: see writ cluster shards, and move its children instead", move.Shard)
	}
	if left > 0 && !move.Planned(s) {
		return left, fmt.Errorf("the cluster has since placed shard %d differently, to balance replicas and leaderships: see writ cluster shards", move.Shard)
	}
	return left, nil
}

// await polls the cluster's status until the function "left", which counts the remaining work, returns 0, or
// until --wait has passed. It shows the progress meanwhile.
func (f *waitFlags) await(ctx context.Context, std streams, what string, w *adminclient.Observer, left func(*nodev1.StatusResponse) (int, error)) (adminclient.Progress, error) {
	total, progress := 0, newTracker(std.err)
	defer progress.end()
	return adminclient.Await(ctx, f.Wait, w.Status, func(s *nodev1.StatusResponse) (int, error) {
		n, err := left(s)
		total = max(total, n)
		progress.set(what, float64(total-n), total)
		return n, err
	})
}
