package localnode

import (
	"context"
	"log/slog"
	"time"

	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/cluster"
)

// SetSplits implements cluster.LocalSplits.
func (r *Replicas) SetSplits(splits []*nodev1.Split) error {
	list := make([]replica.Split, len(splits))
	for i, split := range splits {
		list[i] = replica.Split{Parent: split.GetParent(), Epoch: split.GetChildren()[0].GetEpoch(), Seal: split.GetPhase() == nodev1.Split_SEALING}
		for half, place := range split.GetChildren() {
			child := replica.Child{Shard: place.GetShard(), Range: sharding.Range{First: place.GetRangeFirst(), Last: place.GetRangeLast()}}
			for _, m := range place.GetReplicas() {
				child.Members = append(child.Members, replica.Server{Node: m.GetNode(), Incarnation: m.GetIncarnation(), Generation: m.GetGeneration()})
			}
			list[i].Children[half] = child
		}
	}
	return r.parts.Host.SetSplits(list)
}

// Held implements cluster.LocalSplits.
func (r *Replicas) Held() []uint32 { return r.parts.Host.Held() }

// Retire implements cluster.LocalSplits.
func (r *Replicas) Retire(shard uint32) (gone bool, err error) {
	r.closeActor(shard)
	if gone, err = r.parts.Host.Retire(shard); r.parts.Host.Replica(shard) == nil {
		r.parts.node.Table.forget(shard)
	}
	return gone, err
}

// OpenChild opens the shard actor of a child that the host has opened by itself.
func (r *Replicas) OpenChild(c replica.ShardConfig) {
	if err := r.openActor(cluster.ReplicaConfig(c)); err != nil && !r.parts.node.Stopping() {
		r.parts.node.Log.Error("cannot start a new shard after a split", slog.Uint64("shard", uint64(c.Shard)), slog.Any("error", err))
	}
}

// sinkCallsWait is how long a seal waits for open calls to sinks. Commands are served meanwhile.
const sinkCallsWait = 5 * time.Second

// BeforeSeal lets a shard's calls to sinks end, and holds new ones back until release is called.
func (p *Parts) BeforeSeal(ctx context.Context, shard uint32) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, sinkCallsWait)
	defer cancel()
	open, release := p.Runtime.HoldSinkCalls(ctx, shard)
	if open > 0 {
		p.node.Log.Warn("a split interrupts calls to sinks that have not been answered", slog.Uint64("shard", uint64(shard)), slog.Int("calls", open))
	}
	return release
}

// sealedHere reports whether the local replica of a shard has applied its seal.
func (n *Node) sealedHere(shard uint32) bool {
	p := n.Parts()
	if p == nil {
		return false
	}
	r := p.Host.Replica(shard)
	return r != nil && r.Store() != nil && r.Store().Seal() != nil
}

// splitProgress is nil for a replica that takes part in no split.
func splitProgress(st replica.SplitStatus) *nodev1.SplitProgress {
	progress := &nodev1.SplitProgress{Percent: st.Percent, Problem: st.Problem}
	switch st.Phase {
	case replica.NotSplitting:
		return nil
	case replica.SplitCopying:
		progress.Stage = nodev1.SplitProgress_COPYING
	case replica.SplitReady:
		progress.Stage = nodev1.SplitProgress_READY
	case replica.SplitSealed, replica.SplitBorn:
		progress.Stage = nodev1.SplitProgress_SEALED
	}
	return progress
}
