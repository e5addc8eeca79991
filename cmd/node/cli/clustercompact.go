package cli

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminclient "writ/internal/admin/client"
	nodev1 "writ/proto/writ/node/v1"
)

// clusterCompactCommand rewrites shard files, one replica after the other.
type clusterCompactCommand struct {
	statusFlags `embed:""`
	Shard       []uint32 `help:"Compact only these shards."`
	Node        []string `help:"Compact only the replicas on these nodes."`
	PurgeLog    bool     `help:"Then remove all applied entries from the Raft logs of these nodes, so that no deleted data remains. The next backup copies all shards that have changed."`
}

type compactedReplica struct {
	Shard       uint32 `json:"shard"`
	Node        string `json:"node"`
	BytesBefore int64  `json:"bytes_before"`
	BytesAfter  int64  `json:"bytes_after"`
}

// Run implements the subcommand.
func (c *clusterCompactCommand) Run(ctx context.Context, std streams, cluster *adminclient.Cluster, admin nodev1.AdminServiceClient) error {
	s, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	replicas := c.replicas(s.GetMeta())
	if len(replicas) == 0 {
		return fmt.Errorf("no replica matches --shard %v and --node %q: see \"writ cluster shards\"", c.Shard, c.Node)
	}
	if err := c.eraseCallReasons(ctx, std, admin, replicas); err != nil {
		return err
	}
	for i := range replicas {
		r := &replicas[i]
		res, err := admin.CompactReplica(ctx, &nodev1.CompactReplicaRequest{Shard: r.Shard, Node: r.Node})
		if err != nil {
			return fmt.Errorf("compacted %d of %s: %w", i, count(len(replicas), "replica"), err)
		}
		r.BytesBefore, r.BytesAfter = res.GetBytesBefore(), res.GetBytesAfter()
		if !c.JSON {
			fmt.Fprintf(std.out, "shard %d on %s: %.1f MiB, was %.1f MiB\n", r.Shard, r.Node, float64(r.BytesAfter)/(1<<20), float64(r.BytesBefore)/(1<<20))
		}
	}
	if err := c.purgeLogs(ctx, std, admin, replicas); err != nil {
		return err
	}
	if c.JSON {
		return printJSON(std.out, map[string][]compactedReplica{"replicas": replicas})
	}
	return nil
}

// eraseCallReasons removes the receivers' error texts that versions up to 0.3.0 left in the ledgers
// of sinks. It runs before the compaction, which then removes their bytes.
func (c *clusterCompactCommand) eraseCallReasons(ctx context.Context, std streams, admin nodev1.AdminServiceClient, replicas []compactedReplica) error {
	for i, r := range replicas {
		if !c.PurgeLog || i > 0 && replicas[i-1].Shard == r.Shard {
			continue
		}
		res, err := admin.EraseCallReasons(ctx, &nodev1.EraseCallReasonsRequest{Shard: r.Shard})
		if status.Code(err) == codes.Unimplemented {
			fmt.Fprintf(std.err, "warning: receivers' error texts remain in shard %d: upgrade all nodes, and run this again\n", r.Shard)
		} else if err != nil {
			return fmt.Errorf("nothing was compacted, because receivers' error texts could not be erased in shard %d: %w", r.Shard, err)
		}
		for _, name := range res.GetUndefinedSinks() {
			fmt.Fprintf(std.err, "warning: error texts of the removed sink %s remain in shard %d: define the sink again, and repeat this\n", name, r.Shard)
		}
	}
	return nil
}

func (c *clusterCompactCommand) purgeLogs(ctx context.Context, std streams, admin nodev1.AdminServiceClient, replicas []compactedReplica) error {
	purged := map[string]bool{}
	for _, r := range replicas {
		if !c.PurgeLog || purged[r.Node] {
			continue
		}
		if _, err := admin.PurgeLog(ctx, &nodev1.PurgeLogRequest{Node: r.Node}); err != nil {
			return fmt.Errorf("the shard files are compacted, but the logs are not purged: %w", err)
		}
		purged[r.Node] = true
		if !c.JSON {
			fmt.Fprintf(std.out, "log of %s: purged\n", r.Node)
		}
	}
	return nil
}

func (c *clusterCompactCommand) replicas(meta *nodev1.MetaState) (list []compactedReplica) {
	for _, p := range meta.GetShards() {
		for _, r := range p.GetReplicas() {
			if (len(c.Shard) == 0 || slices.Contains(c.Shard, p.GetShard())) && (len(c.Node) == 0 || slices.Contains(c.Node, r.GetNode())) {
				list = append(list, compactedReplica{Shard: p.GetShard(), Node: r.GetNode()})
			}
		}
	}
	return list
}
