package cluster

import (
	"errors"
	"fmt"
	"log/slog"

	"writ/internal/shardmap"
	nodev1 "writ/proto/writ/node/v1"
)

// LocalSplits controls the splits of this node's replicas. The replicas then prepare, seal and start the
// children by themselves.
type LocalSplits interface {
	// SetSplits sets the list of running splits. A split that is missing from the list is cancelled, unless
	// its parent is already sealed.
	SetSplits(splits []*nodev1.Split) error
	// Held lists the shards that have a replica here, open or only on disk.
	Held() []uint32
	// Retire deletes the replica of a shard that has split, unless a backup still needs its log.
	Retire(shard uint32) (gone bool, err error)
}

// splits passes the running splits to the local replicas, and deletes the parents of finished splits. It
// returns the children that are open here but not in the placement yet, so that a failed one gets reopened.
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
	if r.shards.Len() != len(p.state.GetShards()) { // comparing the counts is enough, because the number of shards only grows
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
