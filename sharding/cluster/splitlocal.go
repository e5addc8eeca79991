package cluster

import (
	"errors"
	"fmt"
	"log/slog"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/shardmap"
)

// LocalSplits tells this node's replicas which splits are running. The replicas then carry out each split by
// themselves: they copy the parent's data, seal the parent so that it accepts no more writes, and start the
// children.
type LocalSplits interface {
	// SetSplits sets the list of running splits. A split that is missing from the list is cancelled, unless
	// its parent is already sealed.
	SetSplits(splits []*nodev1.Split) error
	// Held lists the shards that have a replica here, open or only on disk.
	Held() []uint32
	// Retire deletes the replica of a shard that has split, unless a backup still needs its log.
	Retire(shard uint32) (gone bool, err error)
}

// splits tells the local replicas which splits are running, and deletes the parent shards of finished splits.
// It returns placements for the children of running splits that are already open on this node. The caller
// treats those children like any other placed shard, so that a failed child is reopened.
func (p *pass) splits() (children []*nodev1.ShardPlacement, err error) {
	local := p.r.config.Splits
	if local == nil {
		return nil, nil
	}
	var list []*nodev1.Split
	for _, split := range p.state.GetSplits() {
		if running(split) {
			list = append(list, split)
		}
		for _, child := range split.GetChildren() {
			if reportOf(p.local, child.GetShard()) != nil {
				children = append(children, child)
			}
		}
	}
	return children, errors.Join(local.SetSplits(list), p.retireParents())
}

// retireParents deletes the local replicas of shards that have split. It is safe even with a stale meta
// state, because a finished split is never undone.
func (p *pass) retireParents() (err error) {
	r := p.r
	if p.state.GetInitialShards() == 0 {
		return nil
	}
	if r.shards.Len() != len(p.state.GetShards()) { // the cached shard map is outdated; every split changes the count
		if r.shards, err = shardmap.Of(p.state); err != nil {
			return err
		}
	}
	for _, shard := range r.config.Splits.Held() {
		if !shardmap.HasSplit(r.shards, shard) {
			continue
		}
		gone, failed := r.config.Splits.Retire(shard)
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("shard %d: %w", shard, failed))
		} else if gone {
			r.config.Logger.Info("replica dropped: its shard has split", slog.Int("shard", int(shard)))
		}
	}
	return err
}
