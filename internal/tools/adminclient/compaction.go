package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"writ/base/syncutil"
	"writ/internal/api/route"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// slowCompaction is the time after which a remark says what the compaction of a replica waits for.
const slowCompaction = 10 * time.Second

// Compaction is the admin operation that rewrites shard files, one replica after the other.
type Compaction struct {
	Admin nodev1.AdminServiceClient
	// Shards and Nodes select the replicas, unless they are empty. A shard includes those that it has split into.
	Shards []uint32
	Nodes  []string
	// PurgeLog also removes deleted data from the nodes' logs and memory.
	PurgeLog bool

	// Apply reports its steps, what it waits for, and each replica that is done.
	Progress  func(step string, done float64, total int)
	Remark    func(text string)
	Compacted func(CompactedReplica)

	// Plan sets the replicas to compact and the nodes whose logs to purge, and Apply replaces them with those that it has
	// done. Undone says where deleted data may remain, which does not stop the other work.
	Replicas []CompactedReplica
	Logs     []string
	Undone   []error

	tree sharding.Tree
}

// CompactedReplica is a replica of a compaction. Its sizes are 0 until it is done.
type CompactedReplica struct {
	Shard       uint32 `json:"shard"`
	Node        string `json:"node"`
	BytesBefore int64  `json:"bytes_before"`
	BytesAfter  int64  `json:"bytes_after"`
}

// Plan selects the replicas and the logs. It changes nothing.
func (c *Compaction) Plan(ctx context.Context) error {
	s, err := ShardsStatus(ctx, c.Admin)
	if err != nil {
		return err
	}
	c.tree, c.Replicas = shardmap.Tree(s.GetMeta()), c.remaining(s.GetMeta(), nil)
	if len(c.Replicas) == 0 {
		return fmt.Errorf("no replica matches --shard %v and --node %q: see \"writ cluster shards\"", c.Shards, c.Nodes)
	}
	c.Logs = c.selectLogs(s)
	return nil
}

// Apply compacts the replicas, and then purges the logs.
func (c *Compaction) Apply(ctx context.Context) error {
	c.Logs, c.Undone = nil, nil // the nodes may have changed by the time that the replicas are done
	if err := c.eraseCallReasons(ctx); err != nil {
		return err
	}
	s, err := c.compactReplicas(ctx)
	if err != nil {
		return err
	}
	var uncleared []string
	for _, node := range c.selectLogs(s) {
		res, err := c.purgeLog(ctx, node)
		if err != nil {
			return fmt.Errorf("the shard files are compacted, but the logs are not purged: %w", err)
		}
		c.Logs, uncleared = append(c.Logs, node), append(uncleared, res.GetUnclearedNodes()...)
	}
	slices.Sort(uncleared)
	for _, node := range slices.Compact(uncleared) {
		if !slices.Contains(c.Logs, node) {
			c.leave("node %s may still have failures of user code in memory, unless it is stopped: repeat this, or restart it", node)
		}
	}
	return nil
}

func (c *Compaction) leave(format string, args ...any) {
	c.Undone = append(c.Undone, fmt.Errorf(format, args...))
}

// remaining returns the selected replicas that are not done.
func (c *Compaction) remaining(meta *nodev1.MetaState, done []CompactedReplica) (list []CompactedReplica) {
	tree := shardmap.Tree(meta)
	for _, p := range meta.GetShards() {
		if len(c.Shards) > 0 && !slices.ContainsFunc(c.Shards, func(shard uint32) bool { return tree.Covers(shard, p.GetShard()) }) {
			continue
		}
		for _, r := range p.GetReplicas() {
			compacted := slices.ContainsFunc(done, func(d CompactedReplica) bool { return d.Shard == p.GetShard() && d.Node == r.GetNode() })
			if !compacted && (len(c.Nodes) == 0 || slices.Contains(c.Nodes, r.GetNode())) {
				list = append(list, CompactedReplica{Shard: p.GetShard(), Node: r.GetNode()})
			}
		}
	}
	return list
}

// selectLogs returns the nodes whose logs to purge. Unless shards are named, that includes the live nodes that have none
// of the replicas, because their logs may still hold the entries of shards that have moved away.
func (c *Compaction) selectLogs(s *nodev1.StatusResponse) (nodes []string) {
	if !c.PurgeLog {
		return nil
	}
	for _, r := range c.Replicas {
		if !slices.Contains(nodes, r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	for _, name := range NodeNames(s) {
		switch {
		case len(c.Shards) > 0, len(c.Nodes) > 0 && !slices.Contains(c.Nodes, name), slices.Contains(nodes, name):
		case answers(s, nil, name):
			nodes = append(nodes, name)
		default:
			c.leave("node %s is down, and may still have the data of shards that it once held: repeat this when it is up, or delete its data directory", name)
		}
	}
	return nodes
}

// eraseCallReasons removes the error texts of external systems from the sinks' ledgers, if PurgeLog is set. Versions up to
// 0.3.0 stored such texts there. It comes before the compaction, which then also removes the erased bytes from the files.
func (c *Compaction) eraseCallReasons(ctx context.Context) error {
	for i, r := range c.Replicas {
		if !c.PurgeLog || i > 0 && c.Replicas[i-1].Shard == r.Shard {
			continue
		}
		if err := route.Descend(ctx, c.tree, r.Shard, func(shard uint32) error {
			res, err := c.Admin.EraseCallReasons(ctx, &nodev1.EraseCallReasonsRequest{Shard: shard})
			for _, name := range res.GetUndefinedSinks() {
				c.leave("error texts of the removed sink %s remain in shard %d: define the sink again, and repeat this", name, r.Shard)
			}
			return err
		}); err != nil {
			return fmt.Errorf("nothing was compacted, because receivers' error texts could not be erased in shard %d: %w", r.Shard, err)
		}
	}
	return nil
}

// compactReplicas compacts the selected replicas, and returns the latest status. It reads the placement again after each
// replica, so it follows splits and moves.
func (c *Compaction) compactReplicas(ctx context.Context) (s *nodev1.StatusResponse, err error) {
	var done []CompactedReplica
	var copied uint32
	for left, progressed := c.Replicas, time.Now(); len(left) > 0; {
		c.Progress("compacting replicas", float64(len(done)), len(done)+len(left))
		r, total := left[0], count(len(done)+len(left), "replica")
		res, failed := c.compactReplica(ctx, r)
		if failed == nil {
			r.BytesBefore, r.BytesAfter = res.GetBytesBefore(), res.GetBytesAfter()
			done, progressed = append(done, r), time.Now()
			c.Compacted(r)
		}
		if s, err = ShardsStatus(ctx, c.Admin); err != nil {
			return nil, fmt.Errorf("compacted %d of %s: %w", len(done), total, cmp.Or(failed, err))
		}
		left = c.remaining(s.GetMeta(), done)
		if failed == nil || !slices.Contains(left, r) {
			continue
		}
		changing := !slices.Contains(c.Replicas, r) || slices.ContainsFunc(s.GetMeta().GetSplits(), func(split *nodev1.Split) bool {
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
	c.Replicas = done
	return s, nil
}

// compactReplica compacts one replica, and names it if that takes long.
func (c *Compaction) compactReplica(ctx context.Context, r CompactedReplica) (*nodev1.CompactReplicaResponse, error) {
	if c.PurgeLog {
		slow := time.AfterFunc(slowCompaction, func() {
			c.Remark(fmt.Sprintf("shard %d on %s: waiting for the replica to catch up with its leader and rewrite its file", r.Shard, r.Node))
		})
		defer slow.Stop()
	}
	return c.Admin.CompactReplica(ctx, &nodev1.CompactReplicaRequest{Shard: r.Shard, Node: r.Node, CatchUp: c.PurgeLog})
}

// compactPatience returns how long a compaction waits for a replica that a split or a move is still creating. It begins
// again whenever a split advances. The status does not show the progress of a move, so it allows a second for each MiB.
func compactPatience(s *nodev1.StatusResponse, shard uint32) time.Duration {
	return 2*time.Minute + time.Duration(ShardOf(s, shard).GetLiveBytes()>>20)*time.Second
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

// purgeLog purges the log of one node, and says what it waits for. It returns the node's first response.
func (c *Compaction) purgeLog(ctx context.Context, node string) (*nodev1.PurgeLogResponse, error) {
	c.Progress("purging the log of "+node, 0, 0)
	first, err := c.Admin.PurgeLog(ctx, &nodev1.PurgeLogRequest{Node: node, Poll: true})
	shown := ""
	for res, end := first, time.Now().Add(replica.PurgeWait); err == nil && len(res.GetWaits()) > 0; {
		waits := replica.DescribeWaits(res.GetWaits())
		if time.Now().After(end) {
			return nil, fmt.Errorf("node %s keeps old entries for %s: run this again later", node, waits)
		}
		if waits != shown {
			shown = waits
			c.Remark(fmt.Sprintf("log of %s: waiting for %s", node, waits))
		}
		res, err = c.Admin.PurgeLog(ctx, &nodev1.PurgeLogRequest{Node: node, Poll: true, Waits: res.GetWaits()})
	}
	return first, err
}
