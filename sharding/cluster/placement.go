package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// maxStepsPerChange is the maximum number of placement steps in one change of the meta state.
const maxStepsPerChange = 128

// situation holds all inputs of the planner.
type situation struct {
	state  *nodev1.MetaState
	nodes  []sharding.Node
	phases map[uint32]sharding.Phase
	broken map[uint64]bool
}

func situationOf(s *nodev1.MetaState, seen *observation) *situation {
	return &situation{s, planNodes(s, seen), phases(s, seen), seen.broken}
}

func (s *situation) equal(other *situation) bool {
	return other != nil && s.state == other.state && slices.Equal(s.nodes, other.nodes) && maps.Equal(s.phases, other.phases) && maps.Equal(s.broken, other.broken)
}

// phases returns the phase of each shard that has never had a leader, has none now, is moving or is
// splitting. All other shards are settled, and are left out.
func phases(s *nodev1.MetaState, seen *observation) map[uint32]sharding.Phase {
	all := map[uint32]sharding.Phase{}
	for _, p := range s.GetShards() {
		if phase := seen.phase(p); phase != sharding.Settled {
			all[p.GetShard()] = phase
		}
	}
	for _, split := range s.GetSplits() {
		if running(split) {
			all[split.GetParent()] = sharding.Splitting
		}
	}
	return all
}

// plan holds the placement steps that were computed from one version of the meta state.
type plan struct {
	version    uint64
	steps      []sharding.Change
	generation uint64 // the last replica generation that was assigned
}

func (c *Controller) plan(now *situation) plan {
	shards := now.state.GetShards()
	v := sharding.View{
		Nodes: now.nodes, Phases: now.phases, Broken: now.broken, Replication: int(now.state.GetReplication()),
		MaxMoving: len(shards), MaxMovingPerNode: c.config.MaxMoving,
		Placements: make([]sharding.Placement, len(shards)), Weights: map[uint32]sharding.Weight{},
	}
	for i, p := range shards {
		v.Placements[i] = placementOf(p)
		if weightOf(p) != (sharding.Weight{}) {
			v.Weights[p.GetShard()] = weightOf(p)
		}
	}
	next := plan{version: now.state.GetVersion(), generation: now.state.GetReplicaGeneration()}
	next.steps = sharding.Steps(v, maxStepsPerChange, func() uint64 {
		next.generation++
		return next.generation
	})
	return next
}

// place makes one update to the shard placement in the meta state, and reports whether it changed anything.
// If any shard has elected its first leader or has a new measured weight, the update records only those
// facts. Otherwise the update applies the next steps of the placement plan.
func (c *Controller) place(ctx context.Context, state *nodev1.MetaState, seen *observation) (more bool, err error) {
	formed := func(p *nodev1.ShardPlacement) bool { return !p.GetFormed() && seen.led(p.GetShard()) }
	weights := c.observer.reweigh(state)
	if seen.overloaded() {
		weights = nil // no node could take more, and moves would only add work
	}
	if len(weights) > 0 || slices.ContainsFunc(state.GetShards(), formed) {
		return c.update(ctx, func(s *nodev1.MetaState) error {
			for _, p := range s.GetShards() {
				p.Formed = p.GetFormed() || formed(p)
				if w, ok := weights[p.GetShard()]; ok {
					p.SizeWeight, p.LoadWeight = w.Size, w.Load
				}
			}
			return nil
		})
	}
	now := situationOf(state, seen)
	if now.equal(c.settled) {
		return false, nil
	}
	next := c.plan(now)
	if len(next.steps) == 0 {
		c.settled = now
		return false, nil
	}
	err = c.config.Meta.Update(ctx, func(s *nodev1.MetaState) error {
		if s.GetVersion() != next.version {
			next = c.plan(situationOf(s, seen))
		}
		s.ReplicaGeneration = next.generation
		var errs []error
		for _, step := range next.steps {
			errs = append(errs, apply(s, step.Placement))
		}
		return errors.Join(errs...)
	})
	if err != nil {
		return false, err
	}
	for _, step := range next.steps {
		c.config.Logger.Info("placement: "+step.Reason, slog.Int("shard", int(step.Placement.Shard)))
	}
	return true, nil
}
