package localnode

import (
	"fmt"
	"log/slog"
	"slices"

	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/cluster"
	"writ/sharding/shardmap"
)

// SetSplits implements cluster.LocalSplits.
func (r *Replicas) SetSplits(splits []*nodev1.Split) error {
	list := make([]replica.Split, len(splits))
	for i, split := range splits {
		list[i] = replica.Split{Parent: split.GetParent(), Epoch: split.GetChildren()[0].GetEpoch(), Seal: split.GetPhase() == nodev1.Split_SEALING}
		for side, place := range split.GetChildren() {
			child := replica.Child{Shard: place.GetShard(), Range: sharding.Range{First: place.GetRangeFirst(), Last: place.GetRangeLast()}}
			for _, m := range place.GetReplicas() {
				child.Members = append(child.Members, replica.Server{Node: m.GetNode(), Incarnation: m.GetIncarnation(), Generation: m.GetGeneration()})
			}
			list[i].Children[side] = child
		}
	}
	return r.parts.Host.SetSplits(list)
}

// Held implements cluster.LocalSplits.
func (r *Replicas) Held() []uint32 { return r.parts.Host.Held() }

// Retire implements cluster.LocalSplits.
func (r *Replicas) Retire(shard uint32) (gone bool, err error) {
	defer r.lockShard(shard)()
	r.closeActor(shard)
	if gone, err = r.parts.Host.Retire(shard); r.parts.Host.Replica(shard) == nil {
		r.parts.node.Table.forget(shard)
	}
	return gone, err
}

// OpenChild opens the shard actor for a child of a split, after the replica.Host has opened the child's
// replica.
func (r *Replicas) OpenChild(c replica.ShardConfig) {
	if err := r.openActor(cluster.ReplicaConfig(c)); err != nil && !r.parts.node.Stopping() {
		r.parts.node.Log.Error("cannot start a new shard after a split", slog.Uint64("shard", uint64(c.Shard)), slog.Any("error", err))
	}
}

// sealedHere reports whether the local replica of a shard has applied its seal.
func (n *Node) sealedHere(shard uint32) bool {
	r := n.replica(shard)
	return r != nil && r.Store() != nil && r.Store().Seal() != nil
}

// splitProgress converts a replica's split status for the API. It returns nil if the replica is not
// splitting.
func splitProgress(st replica.SplitStatus) *nodev1.SplitProgress {
	progress := &nodev1.SplitProgress{Percent: st.Percent, Problem: st.Problem}
	switch st.Phase {
	case replica.NotSplitting:
		return nil
	case replica.SplitCopying:
		progress.Stage = nodev1.SplitProgress_COPYING
	case replica.SplitReady:
		progress.Stage = nodev1.SplitProgress_READY
	case replica.SplitSealed, replica.SplitCreated:
		progress.Stage = nodev1.SplitProgress_SEALED
	}
	return progress
}

// Placements returns the placements of the shards that currently serve, as far as this node knows. Near the
// end of a split, the result is ahead of the meta state: as soon as the parent is sealed, the result lists its
// children instead, on the parent's nodes.
func (n *Node) Placements(state *nodev1.MetaState) []*nodev1.ShardPlacement {
	var serving []*nodev1.ShardPlacement
	var add func(place *nodev1.ShardPlacement)
	add = func(place *nodev1.ShardPlacement) {
		if !n.Table.Sealed(place.GetShard()) {
			serving = append(serving, place)
			return
		}
		tree := shardmap.Tree(state)
		low, high := tree.Children(place.GetShard())
		for _, child := range []uint32{low, high} {
			r := tree.Range(child)
			add(&nodev1.ShardPlacement{
				Shard: child, RangeFirst: r.First, RangeLast: r.Last, Epoch: place.GetEpoch(), Replicas: place.GetReplicas(),
			})
		}
	}
	for _, place := range state.GetShards() {
		add(place)
	}
	return serving
}

// MissingChild explains why this node has no replica of a shard, if the shard is a child of an unfinished
// split and the node has yet to create that replica. It returns "" in all other cases.
func (n *Node) MissingChild(shard uint32) string {
	if n.Table.Placed(shard) || n.replica(shard) != nil || !slices.Contains(n.Table.Replicas(shard), n.ID) {
		return ""
	}
	parent, _ := n.Table.Map().Tree().Parent(shard)
	reason := fmt.Sprintf("shard %d has split, and this node has not created its replica of this child yet", parent)
	if r := n.replica(parent); r != nil && r.SplitStatus().Problem != "" {
		reason += ": " + r.SplitStatus().Problem
	}
	return reason
}

// awaitedCopy checks whether a replica's shard is about to be sealed for a split although the replica has not
// finished copying its data for the children. The children would then start without this node, so the replica
// must be reported as not ready, and awaitedCopy returns the reason to report. Otherwise it returns "".
func awaitedCopy(state *nodev1.MetaState, r *replica.Replica) string {
	sealing := slices.ContainsFunc(state.GetSplits(), func(split *nodev1.Split) bool {
		return split.GetParent() == r.Shard() && split.GetPhase() == nodev1.Split_SEALING
	})
	if phase := r.SplitStatus().Phase; sealing && (phase == replica.NotSplitting || phase == replica.SplitCopying) {
		return "the shard is about to split, and this node has not finished copying it"
	}
	return ""
}
