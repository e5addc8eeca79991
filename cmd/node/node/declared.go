package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/definitions"
	"writ/actors/sink"
	"writ/base/model"
	"writ/base/task"
	"writ/connectors"
	"writ/internal/node/localnode"
	"writ/internal/node/workersink"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

func (c Config) connectors(workers workersink.Node) map[string]connectors.Open {
	known := workers.Connectors()
	maps.Copy(known, c.Connectors)
	return known
}

// reportMissing logs a warning for each sink or source that a kind declares in code but that no operator has
// defined. It first waits until the node has received the cluster's definitions.
func (n *Node) reportMissing(ctx context.Context) {
	state := n.local.CurrentMeta()
	for ; state == nil && len(n.sinks.Declarations())+len(n.sources.Declarations()) > 0; state = n.local.CurrentMeta() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(unreadyCheck):
		}
	}
	report := func(class definitions.Class, declared definitions.Declarations, of nodev1.Definition_Class) {
		for _, name := range declared.Missing(state, of) {
			n.log.Warn("a declared "+definitions.Noun(of)+" is missing", slog.String("name", name),
				slog.String("problem", definitions.Describe(state, class, of, name).GetProblems()[0]))
		}
	}
	report(n.sinks, n.sinks.Declarations(), nodev1.Definition_SINK)
	report(n.sources, n.sources.Declarations(), nodev1.Definition_SOURCE)
}

// resumedAtOnce is the number of lanes that are resumed concurrently, so that their records can share a commit.
const resumedAtOnce = 128

// resumeLanes resumes the lanes that were parked because their sink was not defined. It scans for them
// whenever the set of sinks changes. It also scans periodically, because a lane may be parked just after a
// scan, and because this node may begin to lead more shards.
func (n *Node) resumeLanes(ctx context.Context, p *localnode.Parts) {
	var names []string
	again := time.NewTimer(retryInterval)
	defer again.Stop()
	for {
		due := false
		select {
		case <-ctx.Done():
			return
		case <-again.C:
			due = true
		case <-n.metaChanged:
		}
		before := names
		names = slices.Sorted(maps.Keys(n.local.CurrentMeta().GetSinks()))
		if !due && slices.Equal(names, before) {
			continue
		}
		var reading time.Duration
		for _, r := range n.local.Replicas() {
			if store := r.Store(); len(names) > 0 && store != nil && r.Leadership() != nil {
				reading += n.resumeShard(ctx, p, r.Shard(), store)
			}
		}
		again.Reset(max(retryInterval, n.local.Tasks.Charge("parked_lanes", task.Result{Class: task.Periodic, Took: reading})))
	}
}

// resumeShard resumes the lanes of one shard that were parked because their sink was not defined, if that
// sink is defined by now. It returns the time that it spent reading the store. A lane that cannot be resumed
// stays parked until resumeLanes scans the shard again.
func (n *Node) resumeShard(ctx context.Context, p *localnode.Parts, shard uint32, store *persistence.Store) (reading time.Duration) {
	for at := (persistence.LaneName{}); ctx.Err() == nil; {
		began := time.Now()
		page, err := store.LanesOf(persistence.StoppedLanes, at, resumedAtOnce)
		reading += time.Since(began)
		if err != nil || len(page) == 0 {
			break
		}
		var resuming sync.WaitGroup
		for _, l := range page {
			at = l.LaneName
			if sink.AwaitsDefinition(l.Destination.Kind, l.Lane) && n.sinks.Find(l.Destination.Kind) == nil {
				resuming.Go(func() {
					_ = p.Runtime.UpdateLane(ctx, shard, &recordv1.LaneUpdate{
						Source: model.RecordRef(l.Source), Destination: model.RecordRef(l.Destination), Change: &recordv1.LaneUpdate_Resume{Resume: true},
					})
				})
			}
		}
		resuming.Wait()
	}
	return reading
}
