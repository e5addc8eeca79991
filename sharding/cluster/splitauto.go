package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

const (
	// replicasPerCore is the number of replicas per CPU core at which automatic splits stop, because even
	// idle replicas use CPU time.
	replicasPerCore = 64
	// A shard is split for its load only if that load is at least busyFactor times the average of the other
	// shards. In addition, each half of its hash range must carry at least minQuieterHalf percent of the
	// load, or a split would not spread it.
	busyFactor     = 3
	minQuieterHalf = 25
	// lopsidedFactor limits how much of a shard's size counts when deciding whether to split it. Hashes spread
	// entities evenly, so shards with equally wide ranges have similar sizes. If a shard is more than
	// lopsidedFactor times the usual size, the excess must belong to a few large entities, which a split
	// cannot divide.
	lopsidedFactor = 2
	// waitingEventBytes estimates the size of an event in the outbox.
	waitingEventBytes = 1 << 10

	minMaxBytes      = 1 << 20
	maxShardsPerNode = 256
)

// AutoSplitOf is a copy of a cluster's settings for automatic splits.
func AutoSplitOf(s *nodev1.MetaState) *nodev1.AutoSplit {
	if s.GetAutoSplit() != nil {
		return proto.CloneOf(s.GetAutoSplit())
	}
	return &nodev1.AutoSplit{MaxBytes: 1 << 30, ShardsPerNode: 4, MinBytes: 64 << 20, MaxRate: 2000, BusyFor: int64(5 * time.Minute)}
}

func changeAutoSplit(s *nodev1.MetaState, change *nodev1.AutoSplitChange) error {
	a := AutoSplitOf(s)
	if change != nil {
		a.Enabled = *cmp.Or(change.Enabled, &a.Enabled)
		a.MaxBytes, a.MinBytes = *cmp.Or(change.MaxBytes, &a.MaxBytes), *cmp.Or(change.MinBytes, &a.MinBytes)
		a.ShardsPerNode = *cmp.Or(change.ShardsPerNode, &a.ShardsPerNode)
		a.MaxRate, a.BusyFor = *cmp.Or(change.MaxRate, &a.MaxRate), *cmp.Or(change.BusyFor, &a.BusyFor)
	}
	switch {
	case a.GetMaxBytes() < minMaxBytes:
		return model.Errorf(model.Invalid, "the maximum size of a shard must be at least 1 MiB")
	case a.GetMinBytes() < 0 || a.GetMinBytes() > a.GetMaxBytes():
		return model.Errorf(model.Invalid, "the minimum size for a split is %d MiB: it must be between 0 and the maximum size, %d MiB", a.GetMinBytes()>>20, a.GetMaxBytes()>>20)
	case a.GetShardsPerNode() > maxShardsPerNode:
		return model.Errorf(model.Invalid, "the number of shards per node must be at most %d", maxShardsPerNode)
	case a.GetMaxRate() == 0:
		return model.Errorf(model.Invalid, "the maximum rate of a shard must be at least 1 change per second")
	case a.GetBusyFor() < 0:
		return model.Errorf(model.Invalid, "the time for which a shard must be busy must not be negative")
	}
	s.AutoSplit = a
	return nil
}

// SplitsWithheld returns the number of shards that are large or busy enough for an automatic split, but
// cannot split because a limit is reached, such as [MaxShards]. It returns 0 unless this node leads the meta
// group.
func (c *Controller) SplitsWithheld() int { return int(c.splits.withheld.Load()) }

// wantedSplit is a shard that should split automatically.
type wantedSplit struct {
	place  *nodev1.ShardPlacement
	reason string
}

// wantedSplits returns the shards that should split because of their size or load, or to reach the configured
// number of shards per node.
func (c *Controller) wantedSplits(s *nodev1.MetaState, seen *observation, now time.Time) (wanted []wantedSplit) {
	auto := s.GetAutoSplit()
	if !auto.GetEnabled() {
		c.splits.busy = nil
		c.withhold(nil)
		return nil
	}
	u := newShardUsage(s, seen)
	busy := map[uint32]time.Time{}
	var withheld []string
	want := func(place *nodev1.ShardPlacement, reason string) {
		if why := splitObstacle(s, seen, place); why != "" {
			withheld = append(withheld, why)
		} else {
			wanted = append(wanted, wantedSplit{place, reason})
		}
	}
	for _, place := range s.GetShards() {
		shard := place.GetShard()
		usage := seen.usage[shard]
		if u.busy(shard, auto) {
			busy[shard] = cmp.Or(c.splits.busy[shard], now)
		}
		switch since, isBusy := busy[shard]; {
		case usage.Bytes > auto.GetMaxBytes() && u.divisibleBytes(shard) > auto.GetMaxBytes():
			want(place, fmt.Sprintf("it holds %d MiB", usage.Bytes>>20))
		case isBusy && now.Sub(since) >= time.Duration(auto.GetBusyFor()):
			want(place, fmt.Sprintf("it has %.0f changes per second", usage.Load))
		}
	}
	c.splits.busy = busy
	c.withhold(withheld)
	if missing := u.nodes*int(auto.GetShardsPerNode()) - plannedShards(s); len(wanted) == 0 && missing > 0 {
		for _, place := range widest(s) {
			if size := u.lastingBytes(place.GetShard()); len(wanted) < missing && size > 0 && size >= auto.GetMinBytes() && splitObstacle(s, seen, place) == "" {
				wanted = append(wanted, wantedSplit{place, fmt.Sprintf("the cluster has fewer than %d shards per node", auto.GetShardsPerNode())})
			}
		}
	}
	if len(wanted) > 0 && !calm(s, seen) {
		return nil
	}
	return wanted
}

func (c *Controller) withhold(reasons []string) {
	c.splits.withheld.Store(int64(len(reasons)))
	if len(reasons) == 0 {
		c.splits.notice.set("")
		return
	}
	c.splits.notice.set("automatic splits: " + reasons[0])
}

func activeNodes(s *nodev1.MetaState, seen *observation) (nodes, cores int) {
	for name, e := range s.GetNodes() {
		if e.GetState() == nodev1.NodeEntry_ACTIVE && !seen.dead[name] {
			nodes, cores = nodes+1, cores+max(1, seen.meta[name].cores)
		}
	}
	return nodes, cores
}

// calm reports whether every replica is where the placement wants it, and is serving. Automatic splits wait
// for that, so that they do not compete with repairs and moves for disk bandwidth.
func calm(s *nodev1.MetaState, seen *observation) bool {
	for _, place := range s.GetShards() {
		if running(splitOf(s, place.GetShard())) {
			continue
		}
		if seen.phase(place) != sharding.Settled || needsRepair(s, seen, place) {
			return false
		}
		for _, r := range place.GetReplicas() {
			if seen.report(r.GetNode(), place.GetShard()).GetState() != stateServing {
				return false
			}
		}
	}
	return true
}

// splitObstacle names the limit that prevents a shard from splitting automatically, or returns "".
func splitObstacle(s *nodev1.MetaState, seen *observation, place *nodev1.ShardPlacement) string {
	if err := checkSplitLimits(s, place.GetShard()); err != nil {
		return err.Error()
	}
	for _, r := range place.GetReplicas() {
		if cores := seen.meta[r.GetNode()].cores; cores > 0 && len(seen.reports[r.GetNode()]) >= replicasPerCore*cores {
			return fmt.Sprintf("shard %d does not split, because node %s has %d replicas per CPU core: add nodes or cores", place.GetShard(), r.GetNode(), replicasPerCore)
		}
	}
	return ""
}

// shardUsage holds the cluster-wide figures against which a shard's size and load are compared, to decide
// whether it should split.
type shardUsage struct {
	seen *observation
	tree sharding.Tree
	// usualBytes is the median of the shards' sizes. To make the sizes comparable, each one is first doubled
	// for every split that has halved the shard's hash range.
	usualBytes int64
	totalLoad  float64
	shards     int
	// The fields "nodes" and "cores" count the active nodes and their CPU cores.
	nodes, cores int
}

func newShardUsage(s *nodev1.MetaState, seen *observation) shardUsage {
	u := shardUsage{seen: seen, tree: shardmap.Tree(s), shards: len(s.GetShards())}
	u.nodes, u.cores = activeNodes(s, seen)
	sizes := make([]int64, u.shards)
	for i, place := range s.GetShards() {
		usage := seen.usage[place.GetShard()]
		sizes[i] = usage.Bytes << u.tree.Depth(place.GetShard())
		u.totalLoad += usage.Load
	}
	slices.Sort(sizes)
	u.usualBytes = sizes[(len(sizes)-1)/2]
	return u
}

// divisibleBytes estimates how many of a shard's bytes a split could divide between its children. That is the
// shard's size, minus the data that presumably belongs to a few large entities.
func (u shardUsage) divisibleBytes(shard uint32) int64 {
	if u.shards == 1 && u.seen.leader(shard).GetQuieterHalfPercent() < minQuieterHalf {
		// There is no other shard to compare with, and most writes go to one half of the hash range. Assume
		// that one large entity holds the data.
		return 0
	}
	return min(u.seen.usage[shard].Bytes, lopsidedFactor*u.usualBytes>>u.tree.Depth(shard))
}

// lastingBytes is divisibleBytes without the waiting events. A split cannot be undone and slows down all entities,
// so the outage of a sink should not cause one that is not urgent.
func (u shardUsage) lastingBytes(shard uint32) int64 {
	waiting := int64(u.seen.leader(shard).GetWaitingEvents()) * waitingEventBytes
	return min(u.divisibleBytes(shard), max(1, u.seen.usage[shard].Bytes-waiting))
}

func (u shardUsage) busy(shard uint32, auto *nodev1.AutoSplit) bool {
	load := u.seen.usage[shard].Load
	others := (u.totalLoad - load) / float64(max(1, u.shards-1))
	// Split a shard only if its load exceeds the cluster's average load per CPU core. Below that, moving the
	// shard to another node helps as much as splitting it.
	needsCores := load*float64(u.cores) > u.totalLoad
	return load >= float64(auto.GetMaxRate()) && load >= busyFactor*others && needsCores && u.seen.leader(shard).GetQuieterHalfPercent() >= minQuieterHalf
}
