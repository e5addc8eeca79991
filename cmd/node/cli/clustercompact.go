package cli

import (
	"context"
	"errors"
	"fmt"

	"writ/internal/tools/adminclient"
)

// clusterCompactCommand rewrites shard files, one replica after the other.
type clusterCompactCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Shard       []uint32 `help:"Compact only these shards."`
	Node        []string `help:"Compact only the replicas on these nodes."`
	PurgeLog    bool     `help:"Then remove all applied entries from the Raft logs of these nodes, and the failures of user code from the memory of all nodes, so that no deleted data remains. The next backup copies all shards that have changed."`
}

func (c *clusterCompactCommand) change(ctx context.Context, std streams) (any, error) {
	plan := &adminclient.Compaction{Admin: c.admin, Shards: c.Shard, Nodes: c.Node, PurgeLog: c.PurgeLog}
	err := plan.Plan(ctx)
	if c.preview {
		for _, r := range plan.Replicas {
			fmt.Fprintf(std.out, "would compact shard %d on %s\n", r.Shard, r.Node)
		}
	} else if err == nil {
		err = applyCompaction(ctx, std, plan)
	}
	for _, node := range plan.Logs {
		fmt.Fprintf(std.out, "log of %s: %s\n", node, c.tense("purged", "would be purged"))
	}
	if err != nil {
		return nil, err
	}
	return map[string]any{"replicas": plan.Replicas}, errors.Join(plan.Undone...)
}

// applyCompaction applies a plan, and shows its progress.
func applyCompaction(ctx context.Context, std streams, plan *adminclient.Compaction) error {
	progress := newTracker(std.err)
	defer progress.end()
	plan.Progress, plan.Remark = progress.set, progress.remark
	plan.Compacted = func(r adminclient.CompactedReplica) {
		progress.aside(func() {
			fmt.Fprintf(std.out, "shard %d on %s: %.1f MiB, was %.1f MiB\n", r.Shard, r.Node, float64(r.BytesAfter)/(1<<20), float64(r.BytesBefore)/(1<<20))
		})
	}
	return plan.Apply(ctx)
}
