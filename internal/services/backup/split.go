package backup

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// A split does not interrupt the archived log. When a shard answers that it is sealed, the backup archives its
// log up to the seal, and computes the cut again with the shard's children. The children have no files in the
// archive. Instead, a restore splits the parent, as the nodes did, and applies each child's log to the result.
// The cut remains consistent across a split (see the proof in cut.go), because the parent's log ends before
// the backup first asks the children for their log indexes.

// tree returns the sharding.Tree of the cut, which computes a shard's parent and children from its number.
func (c *Cut) tree() sharding.Tree {
	return sharding.Tree(cmp.Or(c.InitialShards, uint32(len(c.Shards))))
}

// shardMap returns the map of the cut's shards. It fails unless they cover every hash exactly once.
func (c *Cut) shardMap() (sharding.Map, error) {
	numbers := make([]uint32, len(c.Shards))
	for i, s := range c.Shards {
		numbers[i] = s.Shard
	}
	return sharding.NewMap(uint32(c.tree()), numbers)
}

func byNumber(s ShardCut, shard uint32) int { return cmp.Compare(s.Shard, shard) }

func sortByNumber(shards []ShardCut) {
	slices.SortFunc(shards, func(a, b ShardCut) int { return byNumber(a, b.Shard) })
}

// shard looks up a shard by number, among both the current shards of the cut and those that have split. It
// returns nil if the cut has no such shard.
func (c *Cut) shard(shard uint32) *ShardCut {
	for _, shards := range [...][]ShardCut{c.Shards, c.Sealed} {
		if i, ok := slices.BinarySearchFunc(shards, shard, byNumber); ok {
			return &shards[i]
		}
	}
	return nil
}

// withAncestors returns the given shards together with the ancestors that a restore must split to create
// them. Parents come before their children.
func (c *Cut) withAncestors(shards []ShardCut) []ShardCut {
	all := map[uint32]ShardCut{}
	for _, s := range shards {
		for all[s.Shard] = s; s.Parent != nil; all[s.Shard] = s {
			s = *c.shard(*s.Parent)
		}
	}
	shards = slices.Collect(maps.Values(all))
	sortByNumber(shards)
	return shards
}

// replace updates the cut after a split, by replacing the shard with its two children. The argument "seal" is
// the log index of the shard's Seal record. If the archive already holds the parent's data, a restore will
// derive the children from it. Otherwise the backup must copy the children's files.
func (c *Cut) replace(shard uint32, seal uint64) {
	c.InitialShards = uint32(c.tree())
	parent := *c.shard(shard)
	low, high := c.tree().Children(shard)
	c.Shards = slices.DeleteFunc(c.Shards, func(s ShardCut) bool { return s.Shard == shard })
	for _, child := range [...]uint32{low, high} {
		s := ShardCut{Shard: child, Epoch: parent.Epoch}
		if parent.Index > 0 {
			s.Parent, s.Index = new(shard), seal+1
		}
		c.Shards = append(c.Shards, s)
	}
	if parent.Index > 0 {
		c.Sealed = append(c.Sealed, parent)
	}
	sortByNumber(c.Shards)
	sortByNumber(c.Sealed)
}

// followSplits archives the remaining log entries of the given shards, which have split, and then replaces
// each of them with its children in the cut.
func (c *client) followSplits(ctx context.Context, sealed []uint32) error {
	seals := make([]uint64, len(sealed))
	if err := parallel(ctx, len(sealed), func(ctx context.Context, i int) error {
		s := c.cut.shard(sealed[i])
		if s.Index == 0 {
			return nil
		}
		res, err := c.readAnyReplica(ctx, &nodev1.ReadLogRequest{Of: c.history(s.Shard), First: s.Index + 1}, false)
		seals[i] = res.GetSealIndex()
		return err
	}); err != nil {
		return err
	}
	to := map[uint32]uint64{}
	for i, shard := range sealed {
		// Fetch the log up to the record that ended the shard (the seal). If the cut already has a higher
		// index for the shard, use that. This can happen when the shard's file was copied after the seal.
		to[shard] = max(seals[i], c.cut.shard(shard).Index)
	}
	if err := c.fetch(ctx, to); err != nil {
		return err
	}
	for i, shard := range sealed {
		c.cut.replace(shard, seals[i])
	}
	c.want()
	return nil
}

// readFrame reads log entries from a shard's leader. It asks the other replicas if the shard has split, or if
// the leader lacks the entries. A leader lacks old entries if it was initialized from a snapshot.
func (c *client) readFrame(ctx context.Context, req *nodev1.ReadLogRequest) (*nodev1.ReadLogResponse, error) {
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	res, err := c.Cluster.ReadLog(call, req)
	switch {
	case res.GetGone() && c.leaderOnly:
		return nil, &gapError{shard: req.GetOf().GetShard(), index: req.GetFirst()}
	case res.GetGone(), route.IsSealed(err):
		return c.readAnyReplica(ctx, req, res.GetGone())
	}
	return res, err
}

// replicaTimeout limits each call that readAnyReplica makes to a node.
const replicaTimeout = callTimeout / 4

// readAnyReplica asks one node after another for a shard's log entries. It asks all nodes, because the
// placement may be outdated, and a shard that has split has no placement. Nodes that do not answer are
// retried only until callTimeout has passed, because they may be lost for good. It returns a gapError, which
// names them, if no node provides the entries and at least one is known to lack them. Pass true for "gone" if an earlier call
// has already found a node that lacks them.
func (c *client) readAnyReplica(ctx context.Context, req *nodev1.ReadLogRequest, gone bool) (*nodev1.ReadLogResponse, error) {
	nodes := c.nodesFor(req.GetOf().GetShard())
	for began := time.Now(); ; {
		var failed error
		var silent []string
		for _, req.Node = range nodes {
			call, cancel := context.WithTimeout(ctx, replicaTimeout)
			res, err := c.Cluster.ReadLog(call, req)
			cancel()
			switch {
			case err == nil && !res.GetGone():
				return res, nil
			case err == nil:
				gone = true
			case refused(err):
				return nil, err
			default:
				failed, silent = err, append(silent, req.GetNode())
			}
		}
		switch late := time.Since(began) > callTimeout; {
		case failed == nil, gone && late:
			return nil, &gapError{req.GetOf().GetShard(), req.GetFirst(), silent}
		case late:
			return nil, status.Errorf(codes.Unavailable, "no node that may have the log of shard %d answers: %v", req.GetOf().GetShard(), failed)
		case !syncutil.Sleep(ctx, 100*time.Millisecond):
			return nil, ctx.Err()
		}
	}
}

// nodesFor lists the nodes to ask for a shard's log. It lists all nodes, starting with those that were
// assigned a replica of the shard, of an ancestor or of a descendant.
func (c *client) nodesFor(shard uint32) []string {
	likely, tree := map[string]bool{}, c.cut.tree()
	for _, p := range c.cut.Meta.GetShards() {
		if tree.Covers(p.GetShard(), shard) || tree.Covers(shard, p.GetShard()) {
			for _, r := range p.GetReplicas() {
				likely[r.GetNode()] = true
			}
		}
	}
	nodes := slices.Sorted(maps.Keys(likely))
	for name, node := range c.cut.Meta.GetNodes() {
		if !likely[name] && node.GetState() != nodev1.NodeEntry_REMOVED {
			nodes = append(nodes, name)
		}
	}
	return nodes
}
