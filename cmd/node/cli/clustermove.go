package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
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

func (c *clusterDrainCommand) change(ctx context.Context, std streams) (any, error) {
	if c.Undo {
		return c.setState(ctx, std, c.Node, nodev1.NodeEntry_ACTIVE)
	}
	return c.setState(ctx, std, c.Node, nodev1.NodeEntry_DRAINING)
}

// clusterRemoveCommand removes a node from the cluster.
type clusterRemoveCommand struct {
	waitFlags `embed:""`
	Node      string `arg:"" help:"Name of the node."`
}

func (c *clusterRemoveCommand) change(ctx context.Context, std streams) (any, error) {
	c.warnOfSeeds(ctx, std)
	return c.setState(ctx, std, c.Node, nodev1.NodeEntry_REMOVED)
}

// warnOfSeeds names the nodes whose seeds will lead to no member.
func (c *clusterRemoveCommand) warnOfSeeds(ctx context.Context, std streams) {
	s, _ := c.cluster.StatusWith(ctx, &nodev1.StatusRequest{WithoutNode: c.Node}) // the removal reports a cluster that does not answer
	if affected := s.GetStaleSeeds(); len(affected) > 0 {
		fmt.Fprintf(std.err, "warning: without %s, no seed of %s leads to a member, so they would not find the cluster after a restart of all nodes: name current nodes in their --join\n",
			c.Node, strings.Join(affected, ", "))
	}
}

// setState changes a node's state. The result of its preview has the node's present state.
func (f *waitFlags) setState(ctx context.Context, std streams, node string, state nodev1.NodeEntry_State) (any, error) {
	plan := f.cluster.PlanNodeState(&nodev1.SetNodeStateRequest{Node: node, State: state})
	done, err := f.run(ctx, std, plan, "shards moved", nil)
	if done == nil {
		return nil, err
	}
	if f.preview {
		state, done.Left = plan.Status.GetMeta().GetNodes()[node].GetState(), &plan.Work
	}
	return nodeResult{Node: node, State: strings.ToLower(state.String()), Progress: *done}, err
}

// run previews a plan, or applies it and shows the progress of a step. At each poll it calls poll, if that is not nil,
// which returns how much of the remaining work is partly done. The result is nil if the plan was refused.
func (f *waitFlags) run(ctx context.Context, std streams, plan *adminclient.Background, step string, poll func(*tracker) float64) (*adminclient.Progress, error) {
	if f.preview {
		if err := plan.Check(ctx); err != nil {
			return nil, err
		}
		fmt.Fprintln(std.out, plan.Follows)
		return &adminclient.Progress{}, nil
	}
	total, progress := 0, newTracker(std.err)
	result, err := plan.Apply(ctx, f.Wait, func(left int) {
		total = max(total, left)
		done := float64(total - left)
		if poll != nil {
			done += min(poll(progress), float64(left))
		}
		progress.set(step, done, total)
	})
	progress.end()
	if err == nil && result.Done {
		fmt.Fprintln(std.out, cmp.Or(plan.Done, "done"))
	} else if err == nil {
		fmt.Fprintln(std.out, "accepted; the operation continues in the background")
	}
	return result, err
}

// clusterMoveCommand moves one replica, or only the leadership.
type clusterMoveCommand struct {
	waitFlags `embed:""`
	Shard     uint32 `arg:"" help:"Number of the shard."`
	From      string `help:"Node to move the replica from. If omitted, only the leadership moves, and --to must already hold a replica."`
	To        string `required:"" help:"Node to move the replica or the leadership to."`
}

func (c *clusterMoveCommand) change(ctx context.Context, std streams) (any, error) {
	plan := c.cluster.PlanMove(adminclient.Move{Shard: c.Shard, From: c.From, To: c.To})
	done, err := c.run(ctx, std, plan, "steps of the move", nil)
	if done == nil {
		return nil, err
	}
	result := moveResult{Shard: c.Shard, From: c.From, To: c.To, Voters: []string{}, Progress: *done}
	if now := adminclient.ShardOf(plan.Status, c.Shard); !c.preview {
		result.Leader, result.Voters = now.GetLeader(), append(result.Voters, now.GetVoters()...)
	}
	return result, err
}
