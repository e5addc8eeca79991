package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"writ/base/fault"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

const (
	// maxReplicaWait is the longest time that a split waits for the remaining replicas once a majority is
	// ready.
	maxReplicaWait = time.Minute
	// splitWatch is how long the controller polls at a short interval after a split has entered a new phase.
	// Most phases end within that time.
	splitWatch = 2 * time.Second
)

// splitter holds the controller's timing state for splits. It is reset when the meta group's leader changes.
type splitter struct {
	// majority records when a majority of the replicas became ready for a split's next phase.
	majority map[splitPhase]time.Time
	// busy records when each shard's load reached the threshold for an automatic split.
	busy     map[uint32]time.Time
	withheld atomic.Int64
	notice   *notice
}

// splitPhase names a phase of one attempt at a split.
type splitPhase struct {
	generation uint64
	phase      nodev1.Split_Phase
}

func (x *splitter) forget() {
	x.majority, x.busy = nil, nil
	x.withheld.Store(0)
	x.notice.set("")
}

// stepSplits advances every split as far as the replicas allow, and starts new ones. The result "soon" is
// true if a split is likely to reach its next phase shortly.
func (c *Controller) stepSplits(ctx context.Context, state *nodev1.MetaState, seen *observation) (changed, soon bool, err error) {
	now := c.config.Clock()
	wanted := c.wantedSplits(state, seen, now)
	if len(state.GetSplits()) == 0 && state.GetSplitTarget() == 0 && len(wanted) == 0 {
		return false, false, nil
	}
	var p *splitPass
	changed, err = c.update(ctx, func(s *nodev1.MetaState) error {
		p = nil
		if s.GetVersion() != state.GetVersion() {
			return errNothing // the meta state has changed since the nodes' reports were collected
		}
		p = &splitPass{c: c, s: s, seen: seen, now: now, majority: map[splitPhase]time.Time{}}
		if err := p.run(wanted); err != nil || len(p.events) > 0 {
			return err
		}
		return errNothing
	})
	if p == nil {
		return false, err == nil, err
	}
	c.splits.majority = p.majority
	for _, e := range p.events {
		if changed {
			c.config.Logger.Info("split: "+e.what, slog.Int("shard", int(e.split.GetParent())), slog.String("reason", e.split.GetReason()))
		}
	}
	return changed, slices.ContainsFunc(state.GetSplits(), func(split *nodev1.Split) bool {
		return now.Sub(time.Unix(0, split.GetSince())).Abs() < splitWatch
	}), err
}

// splitPass holds the data of one attempt to advance the splits in the meta state.
type splitPass struct {
	c        *Controller
	s        *nodev1.MetaState
	seen     *observation
	now      time.Time
	majority map[splitPhase]time.Time
	occupied map[string]bool // nodes with a running split; a node takes part in only one at a time
	events   []splitEvent
}

type splitEvent struct {
	split *nodev1.Split
	what  string
}

func (p *splitPass) note(split *nodev1.Split, what string) {
	p.events = append(p.events, splitEvent{split, what})
}

func (p *splitPass) run(wanted []wantedSplit) error {
	p.occupied = map[string]bool{}
	for _, split := range slices.Clone(p.s.GetSplits()) {
		if !running(split) {
			continue
		}
		// Keep the parent's nodes from starting another split in this pass, even if this split finishes now.
		// Their status reports were collected before it finished, and so are out of date.
		parent := placeOf(p.s, split.GetParent())
		p.occupy(parent)
		if err := p.advance(split, parent); err != nil {
			return err
		}
	}
	for _, split := range p.s.GetSplits() {
		if parent := placeOf(p.s, split.GetParent()); !running(split) && p.mayStart(parent) {
			p.start(split, parent)
		}
	}
	p.approachTarget()
	for _, w := range wanted {
		if splitOf(p.s, w.place.GetShard()) == nil && p.mayStart(w.place) && checkSplitLimits(p.s, w.place.GetShard()) == nil {
			p.start(addSplit(p.s, w.place.GetShard(), w.reason, p.now), w.place)
		}
	}
	return nil
}

func (p *splitPass) approachTarget() {
	target := int(p.s.GetSplitTarget())
	if plannedShards(p.s) >= target {
		return
	}
	reason, candidates := fmt.Sprintf("an operator asked for %d shards", target), widest(p.s)
	for _, place := range candidates {
		if plannedShards(p.s) < target && p.mayStart(place) {
			p.start(addSplit(p.s, place.GetShard(), reason, p.now), place)
		}
	}
	// If none of the splits that the operator asked for can start, queue one anyway, so that the cluster's
	// status and alerts show that the request is stuck.
	if len(p.s.GetSplits()) == 0 && len(p.events) == 0 {
		p.note(addSplit(p.s, candidates[0].GetShard(), reason, p.now), "queued")
	}
}

func (p *splitPass) occupy(parent *nodev1.ShardPlacement) {
	for _, r := range parent.GetReplicas() {
		p.occupied[r.GetNode()] = true
	}
}

func (p *splitPass) mayStart(parent *nodev1.ShardPlacement) bool {
	busy := slices.ContainsFunc(parent.GetReplicas(), func(r *nodev1.ReplicaPlacement) bool { return p.occupied[r.GetNode()] })
	return !busy && p.seen.phase(parent) == sharding.Settled && !needsRepair(p.s, p.seen, parent)
}

func (p *splitPass) start(split *nodev1.Split, parent *nodev1.ShardPlacement) {
	startSplit(p.s, split, parent, p.now)
	p.occupy(parent)
	p.note(split, "preparing")
}

// needsRepair reports whether a shard has a replica that must be replaced. That is the case if the replica is
// broken, or if its node is dead, was removed or has lost its data.
func needsRepair(s *nodev1.MetaState, seen *observation, place *nodev1.ShardPlacement) bool {
	return slices.ContainsFunc(place.GetReplicas(), func(r *nodev1.ReplicaPlacement) bool {
		e := s.GetNodes()[r.GetNode()]
		return e.GetIncarnation() != r.GetIncarnation() || e.GetState() == nodev1.NodeEntry_REMOVED || seen.dead[r.GetNode()] || seen.broken[r.GetGeneration()]
	})
}

func (p *splitPass) advance(split *nodev1.Split, parent *nodev1.ShardPlacement) error {
	switch {
	case split.GetPhase() == nodev1.Split_SEALING:
		if !p.childrenEstablished(split) {
			return nil
		}
		if err := fault.Point(fault.BeforeFinish); err != nil {
			return err
		}
		finishSplit(p.s, split)
		p.note(split, "finished")
	case needsRepair(p.s, p.seen, parent): // requeue the split, because a running split blocks the repair
		split.Phase, split.Children, split.Since = nodev1.Split_QUEUED, nil, p.now.UnixNano()
		p.note(split, "queued again until the shard is repaired")
	case p.prepared(split, parent):
		split.Phase, split.Since = nodev1.Split_SEALING, p.now.UnixNano()
		p.note(split, "sealing")
	}
	return nil
}

// prepared reports whether enough replicas have copied the parent's data for the split to proceed to sealing
// the parent. It returns false while any replica has a problem, such as a full disk, because the split cannot
// be cancelled after this point.
func (p *splitPass) prepared(split *nodev1.Split, parent *nodev1.ShardPlacement) bool {
	ready := 0
	for _, r := range parent.GetReplicas() {
		progress := p.seen.report(r.GetNode(), parent.GetShard()).GetSplit()
		if progress.GetProblem() != "" {
			return false
		}
		if progress.GetStage() == nodev1.SplitProgress_READY {
			ready++
		}
	}
	if p.seen.leader(parent.GetShard()).GetSplit().GetStage() != nodev1.SplitProgress_READY || 2*ready <= len(parent.GetReplicas()) {
		return false
	}
	return ready == len(parent.GetReplicas()) || p.waitedEnough(split)
}

// childrenEstablished reports whether the two children of a split are ready for the parent shard to be
// dropped. Each child must have a leader, which proves that a majority of the child's replicas exist on disk.
// Its other replicas on reachable nodes must be open too, unless the wait for them has timed out. A replica
// that is not open before the parent is dropped starts empty, and receives a snapshot.
func (p *splitPass) childrenEstablished(split *nodev1.Split) bool {
	all := true
	for _, child := range split.GetChildren() {
		if !p.seen.led(child.GetShard()) {
			return false
		}
		for _, r := range child.GetReplicas() {
			_, answers := p.seen.reports[r.GetNode()]
			all = all && (!answers || p.seen.report(r.GetNode(), child.GetShard()) != nil)
		}
	}
	return all || p.waitedEnough(split)
}

// waitedEnough reports whether a split may proceed without its slowest replicas, because a majority has been
// ready for long enough. The wait begins with the first call for the split's current phase. The caller must
// call again in every controller step, or the wait starts over.
func (p *splitPass) waitedEnough(split *nodev1.Split) bool {
	key := splitPhase{split.GetChildren()[0].GetReplicas()[0].GetGeneration(), split.GetPhase()}
	since, ok := p.c.splits.majority[key]
	if !ok {
		since = p.now
	}
	p.majority[key] = since
	return p.now.Sub(since) >= min(maxReplicaWait, p.c.config.Grace/5)
}
