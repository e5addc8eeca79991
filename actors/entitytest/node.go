package entitytest

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"writ/actors"
	"writ/actors/apps/journal"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/testutil"
	"writ/connectors"
	"writ/internal/services/query"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

const (
	nodeName = "entitytest"
	never    = 50 * 365 * 24 * time.Hour
)

// node holds the in-memory parts of the simulated node, which a crash destroys. The store is not among them:
// it survives, like the replica of the next leader in a real cluster.
type node struct {
	registry   *entity.Registry
	runtime    *actors.Runtime
	sinks      *sink.Set
	journal    *journal.Keeper
	catalog    *query.Service
	leadership *leadership
}

func (w *World) start() error {
	registry, err := idleReaders().NewRegistry(w.kinds()...)
	if err != nil {
		return fmt.Errorf("a node would not start: %w", err)
	}
	if w.external.functions.enabled() {
		w.external.endPauses() // an interrupted call would return to a pause that retrySinks has ended
	}
	n := node{registry: registry, journal: journal.New(registry), sinks: sink.NewSet(sink.Config{
		Node: nodeName, Registry: registry, Connectors: map[string]connectors.Open{"receiver": w.external.open},
		State: w.external.state.Load, Clock: time.Now, Count: func(string, connectors.Outcome, bool) {},
		Withhold: w.external.withhold,
	})}
	shards := sharding.Unsplit(1)
	n.runtime, err = actors.New(actors.Config{
		Node: nodeName, Registry: registry, Sinks: n.sinks, Transport: w.network, Map: func() sharding.Map { return shards },
		Journals:  n.journal,
		Logger:    slog.New(logHandler{runLog: w.runLog}),
		Freshness: func(uint32) (uint64, time.Duration) { return w.index.Load(), 0 },
		// Give up on a failed event at once. A real node would retry it, or wait for an upgrade that can
		// handle it.
		MaxAttempts: 1, UpgradePatience: time.Nanosecond,
		// Minimize the runtime's own delays, so that only this package's scheduler decides when things
		// happen. Use a long tick interval, so that advancing the clock by a day is fast.
		Retry:       actors.Retry{First: 20 * time.Millisecond, Most: time.Minute, Steady: true},
		SendTimeout: never, ConfirmInterval: time.Nanosecond, TimerSkew: -1, Tick: 10 * time.Minute, Unpaced: true,
	})
	if err != nil {
		return err
	}
	if err := n.runtime.Open(0, w.store); err != nil {
		return err
	}
	return w.lead(n)
}

// lead starts a new term, in which the runtime reloads everything from the store.
func (w *World) lead(n node) error {
	n.leadership = &leadership{testutil.NewLeadership(w.index.Load()+1, int64(time.Since(w.began)), w.scheduler.poke)}
	err := w.apply(n.leadership, &recordv1.Record{Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{Node: nodeName}}})
	n.catalog = w.newCatalog(&n)
	w.node.Store(&n)
	n.runtime.Lead(0, n.leadership)
	w.buildIndexes(&n)
	return err
}

// stop shuts the node down as in a crash. The parameter "round" holds the proposed records that were being
// committed at that moment. They fail with an unknown outcome, even those that were already applied.
func (w *World) stop(round []*proposal) {
	n := w.node.Load()
	if n == nil {
		return
	}
	n.leadership.end(round)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := n.runtime.Close(ctx); err != nil {
		w.runLog.fault("a handler or a sink's answer does not return")
		return
	}
	n.sinks.Close()
}
