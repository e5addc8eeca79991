package background

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"writ/base/metastate"
	"writ/internal/node/localnode"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	catchUpInterval = 250 * time.Millisecond
	catchUpTimeout  = 30 * time.Second
	// cleanPasses is the number of consecutive passes over all shards that must find no backlog. A single
	// pass could miss an event that moves to a shard which the pass has already checked.
	cleanPasses = 2
)

// Backlog checks whether a shard has caught up after a restore, and returns "" if it has. Otherwise it names
// the first source that still has input to read, or the first lane that still holds an event emitted at or
// before the time "through". If that time is 0, only sources are checked.
type Backlog func(ctx context.Context, shard uint32, through int64) (string, error)

// ReleaseTimers lets timers fire again after an operator has resumed a restored cluster. It first waits until
// the sources have read their backlog, and then until all events emitted up to that moment have been
// delivered. It acts only while this node leads the meta group, and returns when the timers are released or
// the context ends.
func ReleaseTimers(ctx context.Context, n *localnode.Node, meta *replica.Meta, backlog Backlog) {
	tick := time.NewTicker(catchUpInterval)
	defer tick.Stop()
	var through int64 // the time at which all sources were found to have caught up
	clean := 0        // consecutive passes without a backlog since the sources caught up
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		switch state := meta.State(); {
		case len(state.GetShards()) > 0 && !metastate.TimersHeld(metastate.LatestRestore(state)):
			return
		case !metastate.LatestRestore(state).GetTimersHeld() || metastate.LatestRestore(state).GetOperatorHoldsTimers() || meta.Leader() != n.ID:
			through, clean = 0, 0
			continue
		}
		waiting := firstBacklog(ctx, n, backlog, through)
		switch {
		case waiting != "":
			clean = 0
		case through == 0:
			through = n.Clocks.ClusterTime().UnixNano()
		default:
			clean++
		}
		_ = meta.Update(ctx, func(state *nodev1.MetaState) error { // after a failure, the next pass tries again
			switch r := metastate.LatestRestore(state); {
			case r.GetOperatorHoldsTimers():
			case clean >= cleanPasses:
				r.TimersHeld, r.WaitingFor = false, ""
			case r.GetTimersHeld():
				r.WaitingFor = cmp.Or(waiting, r.GetWaitingFor())
			}
			return nil
		})
	}
}

// firstBacklog calls backlog for each shard, and returns the first source or lane that has not caught up, or
// "" if all have.
func firstBacklog(ctx context.Context, n *localnode.Node, backlog Backlog, through int64) string {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for _, shard := range n.Table.Map().Shards() { // if a shard splits, the next pass asks its children
		waiting, err := backlog(ctx, shard, through)
		if err != nil {
			return fmt.Sprintf("the leader of shard %d to answer", shard)
		}
		if waiting != "" {
			return waiting
		}
	}
	return ""
}
