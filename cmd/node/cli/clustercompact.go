package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"writ/base/syncutil"
	"writ/internal/api/route"
	"writ/internal/tools/adminclient"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// clusterCompactCommand rewrites shard files, one replica after the other.
type clusterCompactCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Shard       []uint32 `help:"Compact only these shards."`
	Node        []string `help:"Compact only the replicas on these nodes."`
	PurgeLog    bool     `help:"Then remove all applied entries from the Raft logs of these nodes, and the failures of user code from the memory of all nodes, so that no deleted data remains. The next backup copies all shards that have changed."`

	undone []error // where deleted data may remain
}

type compactedReplica struct {
	Shard       uint32 `json:"shard"`
	Node        string `json:"node"`
	BytesBefore int64  `json:"bytes_before"`
	BytesAfter  int64  `json:"bytes_after"`
}

func (c *clusterCompactCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	replicas, err := c.compact(ctx, std, admin, c.cluster.Status)
	if err != nil {
		return nil, err
	}
	former, err := c.formerHolders(ctx, replicas)
	if err != nil {
		return nil, err
	}
	if err := c.purgeLogs(ctx, std, admin, slices.Concat(replicas, former)); err != nil {
		return nil, err
	}
	return map[string][]compactedReplica{"replicas": replicas}, errors.Join(c.undone...)
}

// leave records where deleted data may remain. The other work continues, but the subcommand fails in the end.
func (c *clusterCompactCommand) leave(format string, args ...any) {
	c.undone = append(c.undone, fmt.Errorf(format, args...))
}

// eraseCallReasons removes the error texts of external systems from the sinks' ledgers, if --purge-log is
// given. Versions up to 0.3.0 stored such texts there. Call it before the compaction, which then also removes
// the erased bytes from the shard files.
func (c *clusterCompactCommand) eraseCallReasons(
	ctx context.Context, admin nodev1.AdminServiceClient, tree sharding.Tree, replicas []compactedReplica,
) error {
	for i, r := range replicas {
		if !c.PurgeLog || i > 0 && replicas[i-1].Shard == r.Shard {
			continue
		}
		var undefined []string
		err := route.Descend(ctx, tree, r.Shard, func(shard uint32) error {
			res, err := admin.EraseCallReasons(ctx, &nodev1.EraseCallReasonsRequest{Shard: shard})
			undefined = append(undefined, res.GetUndefinedSinks()...)
			return err
		})
		if err != nil {
			return fmt.Errorf("nothing was compacted, because receivers' error texts could not be erased in shard %d: %w", r.Shard, err)
		}
		for _, name := range undefined {
			c.leave("error texts of the removed sink %s remain in shard %d: define the sink again, and repeat this", name, r.Shard)
		}
	}
	return nil
}

// compactPatience returns how long a compaction waits for a replica that a split or a move is still creating. It begins
// again whenever a split advances. The status does not show the progress of a move, so it allows a second for each MiB.
func compactPatience(s *nodev1.StatusResponse, shard uint32) time.Duration {
	patience := 2 * time.Minute
	for _, status := range s.GetShards() {
		if status.GetShard() == shard {
			patience += time.Duration(status.GetLiveBytes()>>20) * time.Second
		}
	}
	return patience
}

// compact compacts the selected replicas, and returns them. It reads the placement again before each
// replica, so it follows splits and moves.
func (c *clusterCompactCommand) compact(
	ctx context.Context, std streams, admin nodev1.AdminServiceClient, readStatus func(context.Context) (*nodev1.StatusResponse, error),
) (done []compactedReplica, _ error) {
	s, err := readStatus(ctx)
	if err != nil {
		return nil, err
	}
	planned := c.remaining(s.GetMeta(), nil)
	if len(planned) == 0 {
		return nil, fmt.Errorf("no replica matches --shard %v and --node %q: see \"writ cluster shards\"", c.Shard, c.Node)
	}
	if c.DryRun {
		for _, r := range planned {
			fmt.Fprintf(std.out, "would compact shard %d on %s\n", r.Shard, r.Node)
		}
		return planned, nil
	}
	if err := c.eraseCallReasons(ctx, admin, shardmap.Tree(s.GetMeta()), planned); err != nil {
		return nil, err
	}
	progress := newTracker(std.err)
	defer progress.end()
	var copied uint32
	for left, progressed := planned, time.Now(); len(left) > 0; {
		progress.set("compacting replicas", float64(len(done)), len(done)+len(left))
		r, total := left[0], count(len(done)+len(left), "replica")
		res, failed := c.compactReplica(ctx, progress, admin, r)
		if failed == nil {
			r.BytesBefore, r.BytesAfter = res.GetBytesBefore(), res.GetBytesAfter()
			done, progressed = append(done, r), time.Now()
			progress.aside(func() {
				fmt.Fprintf(std.out, "shard %d on %s: %.1f MiB, was %.1f MiB\n", r.Shard, r.Node, float64(r.BytesAfter)/(1<<20), float64(r.BytesBefore)/(1<<20))
			})
		}
		if s, err = readStatus(ctx); err != nil {
			return nil, fmt.Errorf("compacted %d of %s: %w", len(done), total, cmp.Or(failed, err))
		}
		left = c.remaining(s.GetMeta(), done)
		if failed == nil || !slices.Contains(left, r) {
			continue
		}
		changing := !slices.Contains(planned, r) || slices.ContainsFunc(s.GetMeta().GetSplits(), func(split *nodev1.Split) bool {
			return split.GetParent() == r.Shard && split.GetPhase() != nodev1.Split_QUEUED
		})
		if now := copiedForSplits(s); now != copied {
			copied = now
			progressed = time.Now()
		}
		if !changing || time.Since(progressed) > compactPatience(s, r.Shard) || !syncutil.Sleep(ctx, 250*time.Millisecond) {
			return nil, fmt.Errorf("compacted %d of %s: %w", len(done), total, failed)
		}
	}
	return done, nil
}

// compactReplica compacts one replica, and names it if that takes long.
func (c *clusterCompactCommand) compactReplica(ctx context.Context, progress *tracker, admin nodev1.AdminServiceClient, r compactedReplica) (*nodev1.CompactReplicaResponse, error) {
	if c.PurgeLog {
		slow := time.AfterFunc(meterEvery, func() {
			progress.remark(fmt.Sprintf("shard %d on %s: waiting for the replica to catch up with its leader and rewrite its file", r.Shard, r.Node))
		})
		defer slow.Stop()
	}
	return admin.CompactReplica(ctx, &nodev1.CompactReplicaRequest{Shard: r.Shard, Node: r.Node, CatchUp: c.PurgeLog})
}

// copiedForSplits returns a number that changes while a split copies its shard.
func copiedForSplits(s *nodev1.StatusResponse) (percent uint32) {
	for _, split := range s.GetSplits() {
		for _, r := range split.GetReplicas() {
			percent += r.GetPercent()
		}
	}
	return percent
}

// formerHolders returns an entry, with only its node, for each live node that has none of the replicas. Its log may
// still hold the entries of shards that have moved away.
func (c *clusterCompactCommand) formerHolders(ctx context.Context, replicas []compactedReplica) (list []compactedReplica, _ error) {
	if !c.PurgeLog || len(c.Shard) > 0 {
		return nil, nil
	}
	s, err := c.cluster.Status(ctx)
	if err != nil {
		return nil, fmt.Errorf("the shard files are compacted, but the logs are not purged: %w", err)
	}
	for _, name := range adminclient.NodeNames(s) {
		switch {
		case len(c.Node) > 0 && !slices.Contains(c.Node, name):
		case slices.ContainsFunc(replicas, func(r compactedReplica) bool { return r.Node == name }):
		case slices.ContainsFunc(s.GetMembers(), func(m *nodev1.MemberStatus) bool { return m.GetName() == name && m.GetAlive() }):
			list = append(list, compactedReplica{Node: name})
		default:
			c.leave("node %s is down, and may still have the data of shards that it once held: repeat this when it is up, or delete its data directory", name)
		}
	}
	return list, nil
}

// purgeLog purges the log of one node, and says what it waits for. It returns the node's first response.
func purgeLog(ctx context.Context, std streams, admin nodev1.AdminServiceClient, node string) (*nodev1.PurgeLogResponse, error) {
	progress := newTracker(std.err)
	defer progress.end()
	progress.set("purging the log of "+node, 0, 0)
	first, err := admin.PurgeLog(ctx, &nodev1.PurgeLogRequest{Node: node, Poll: true})
	shown := ""
	for res, end := first, time.Now().Add(replica.PurgeWait); err == nil && len(res.GetWaits()) > 0; {
		waits := replica.DescribeWaits(res.GetWaits())
		if time.Now().After(end) {
			return nil, fmt.Errorf("node %s keeps old entries for %s: run this again later", node, waits)
		}
		if waits != shown {
			shown = waits
			progress.remark(fmt.Sprintf("log of %s: waiting for %s", node, waits))
		}
		res, err = admin.PurgeLog(ctx, &nodev1.PurgeLogRequest{Node: node, Poll: true, Waits: res.GetWaits()})
	}
	return first, err
}

func (c *clusterCompactCommand) purgeLogs(ctx context.Context, std streams, admin nodev1.AdminServiceClient, replicas []compactedReplica) error {
	purged := map[string]bool{}
	var uncleared []string
	for _, r := range replicas {
		if !c.PurgeLog || purged[r.Node] {
			continue
		}
		if !c.DryRun {
			res, err := purgeLog(ctx, std, admin, r.Node)
			if err != nil {
				return fmt.Errorf("the shard files are compacted, but the logs are not purged: %w", err)
			}
			uncleared = append(uncleared, res.GetUnclearedNodes()...)
		}
		purged[r.Node] = true
		fmt.Fprintf(std.out, "log of %s: %s\n", r.Node, c.tense("purged", "would be purged"))
	}
	slices.Sort(uncleared)
	for _, node := range slices.Compact(uncleared) {
		if !purged[node] {
			c.leave("node %s may still have failures of user code in memory, unless it is stopped: repeat this, or restart it", node)
		}
	}
	return nil
}

// remaining returns the replicas that match --shard and --node and are not in the list "done". If a shard in
// --shard has split, the shards that it has split into match too.
func (c *clusterCompactCommand) remaining(meta *nodev1.MetaState, done []compactedReplica) (list []compactedReplica) {
	tree := shardmap.Tree(meta)
	for _, p := range meta.GetShards() {
		if len(c.Shard) > 0 && !slices.ContainsFunc(c.Shard, func(shard uint32) bool { return tree.Covers(shard, p.GetShard()) }) {
			continue
		}
		for _, r := range p.GetReplicas() {
			compacted := slices.ContainsFunc(done, func(d compactedReplica) bool { return d.Shard == p.GetShard() && d.Node == r.GetNode() })
			if !compacted && (len(c.Node) == 0 || slices.Contains(c.Node, r.GetNode())) {
				list = append(list, compactedReplica{Shard: p.GetShard(), Node: r.GetNode()})
			}
		}
	}
	return list
}
