package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/cli"
)

// churnNodeEnv makes this binary a node with the kinds of the rows churn and transfers.
const churnNodeEnv = "WRIT_SOAK_NODE"

const churnWindow = 10 * time.Second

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
	cli.Main(order, ledger, walletKind())
}

// churn checks that deleted entities leave nothing behind.
func churn(ctx context.Context, o options) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = 0
	return withNode(ctx, o, func(n *node) ([]result, error) {
		n.env, n.flags = []string{churnNodeEnv + "=1"}, []string{"--window", churnWindow.String(), "--retry-horizon", (churnWindow / 2).String()}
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
func (n *node) churnRound(ctx context.Context, round int) (_ map[string]float64, err error) {
	cl, err := n.client()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cl.Close()) }()
	const clients = 64
	work, workCtx := errgroup.WithContext(ctx)
	for first := range clients {
		work.Go(func() (err error) {
			for i := first; i < n.churn && err == nil; i += clients {
				_, err = cl.Submit(workCtx, "order", fmt.Sprint(round, "-", i), client.NewKey(), &count{Value: 1}, client.SubmitOptions{})
			}
			return err
		})
	}
	if err := work.Wait(); err != nil {
		return nil, err
	}
	return n.settled(ctx, n.churn)
}

// settled waits until the window has passed and the node is idle, and returns its metrics. It fails unless
// the node has applied the given number of events since its start.
func (n *node) settled(ctx context.Context, events int) (map[string]float64, error) {
	// Nothing is left to do when no key is remembered and a whole window changes no shard.
	var m map[string]float64
	if err := n.await(ctx, churnWindow, func() bool {
		before := m["writ_shard_applied_index"]
		m, _ = n.metrics(ctx)
		return before > 0 && m["writ_shard_applied_index"] == before && m["writ_idempotency_keys_live"]+m["writ_outbox_rows"] == 0
	}); err != nil {
		return nil, fmt.Errorf("wait for keys and entities to be forgotten: %w", err)
	}
	if applied := m["writ_events_applied_total"]; applied != float64(events) {
		return nil, fmt.Errorf("%.0f events were applied, want %d", applied, events)
	}
	return n.flushed(ctx)
}
