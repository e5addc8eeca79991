package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/cmd/node/cli"
)

// churnNodeEnv makes this binary a node with the kinds that this package defines.
const churnNodeEnv = "WRIT_SOAK_NODE"

const churnWindow = 10 * time.Second

// shortWindow returns the flags of a node that soon forgets keys and idle lanes.
func shortWindow() []string {
	return []string{"--window", churnWindow.String(), "--retry-horizon", (churnWindow / 2).String()}
}

type count = wrapperspb.Int64Value

// serveChurn is a node whose orders tell one ledger of themselves, and are deleted.
func serveChurn() {
	order, ledger := entity.NewKind[*count]("order", entity.PurgeDeleted()), entity.NewKind[*count]("ledger")
	entity.Handle(order, func(c *entity.Context, _, n *count) (*count, error) {
		c.Emit(entity.To("ledger", "all"), n)
		c.Delete()
		return n, nil
	})
	entity.On(ledger, func(_ *entity.Context, total, n *count) error {
		total.Value += n.GetValue()
		return nil
	})
	cli.Main(order, ledger, docKind(), documentKind(), boxKind(), purchaseKind(), tillKind(), sleeperKind(), errandKind())
}

// churn checks that deleted entities leave nothing behind.
func churn(ctx context.Context, o options) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = 0
	return withNode(ctx, o, func(n *node) ([]result, error) {
		n.env, n.flags = []string{churnNodeEnv + "=1"}, shortWindow()
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		var results, files []result
		for round := 1; round <= 3; round++ {
			m, err := n.churnRound(ctx, round)
			if err != nil {
				return nil, err
			}
			stored := m["writ_shard_file_live_bytes"]
			log.Printf("round %d leaves %.0f kB", round, stored/1e3)
			results = append(results, result{name: fmt.Sprintf("stored after round %d, kB", round), value: stored / 1e3})
			files = append(files, result{name: fmt.Sprintf("files with their free pages after round %d, MB", round), value: m["writ_shard_file_bytes"] / 1e6})
		}
		results = append(results, result{"stored after round 3 ÷ after round 1", results[2].value / results[0].value, "≤", 1.1, false})
		return append(results, files...), nil
	})
}

// churnRound returns the node's metrics once the window has passed.
func (n *node) churnRound(ctx context.Context, round int) (map[string]float64, error) {
	if err := n.submitAll(ctx, "order", n.churn, func(i int) (string, proto.Message) {
		return fmt.Sprint(round, "-", i), &count{Value: 1}
	}); err != nil {
		return nil, err
	}
	m, err := n.settled(ctx)
	if err != nil {
		return nil, err
	}
	if applied := m["writ_events_applied_total"]; applied != float64(n.churn) {
		return nil, fmt.Errorf("%.0f events were applied, want %d", applied, n.churn)
	}
	return n.flushed(ctx)
}

// settled waits until the window has passed and the node is idle, audits it, and returns its metrics.
func (n *node) settled(ctx context.Context) (map[string]float64, error) {
	// Nothing is left to do when no key is remembered and a whole window changes no shard.
	var m map[string]float64
	if err := n.await(ctx, churnWindow, func() bool {
		before := m["writ_shard_applied_index"]
		m, _ = n.metrics(ctx)
		return before > 0 && m["writ_shard_applied_index"] == before && m["writ_idempotency_keys_live"]+m["writ_outbox_rows"] == 0
	}); err != nil {
		return nil, fmt.Errorf("wait for keys and entities to be forgotten: %w", err)
	}
	return m, n.audit(ctx)
}
