package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os/exec"
	"syscall"
	"time"
)

// steady checks that throughput stays flat and memory bounded.
func steady(ctx context.Context, o options) ([]result, error) {
	return withNode(ctx, o, func(n *node) ([]result, error) {
		t, results, err := n.loadAndKill(ctx, o)
		if err != nil {
			return nil, err
		}
		t.Label = "starting empty"
		return results, save(o.out, "steady", t)
	})
}

// manyKeys checks that the cost of a command does not depend on the keys that are remembered.
func manyKeys(ctx context.Context, o options) ([]result, error) {
	return withNode(ctx, o, func(n *node) ([]result, error) {
		t, results, err := n.withOldKeys(ctx, o)
		if err != nil {
			return nil, err
		}
		t.Label = fmt.Sprintf("starting with %g million keys", float64(o.keys)/1e6)
		empty, err := saved(o.out, "steady")
		switch {
		case errors.Is(err, fs.ErrNotExist):
			log.Print("there is nothing to compare the throughput with: run the row steady first")
		case err != nil:
			return nil, err
		default:
			results = append(results, result{"throughput ÷ that of the row steady", t.PerSecond / empty.PerSecond, "≥", 0.8, true})
		}
		return results, save(o.out, "keys", t)
	})
}

func restart(ctx context.Context, o options) ([]result, error) {
	o.keys, o.duration = min(o.keys, 2_000_000), o.brief
	return withNode(ctx, o, func(n *node) ([]result, error) {
		_, results, err := n.withOldKeys(ctx, o)
		if err != nil {
			return nil, err
		}
		return results[len(results)-1:], nil
	})
}

func (n *node) withOldKeys(ctx context.Context, o options) (*trace, []result, error) {
	old, err := n.fill(ctx, o.keys)
	if err != nil {
		return nil, nil, fmt.Errorf("fill the store: %w", err)
	}
	t, results, err := n.loadAndKill(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	return t, results, old.retry(ctx, n)
}

// loadAndKill starts the node, loads it, kills it and starts it again. The last result is the restart.
func (n *node) loadAndKill(ctx context.Context, o options) (*trace, []result, error) {
	if _, err := n.start(ctx); err != nil {
		return nil, nil, err
	}
	t, err := n.load(ctx, o.entities, o.duration)
	if err != nil {
		return nil, nil, err
	}
	// The audit has given the node time to flush. A kill under load leaves the most log to replay.
	busy, stopLoad := context.WithCancel(ctx)
	defer stopLoad()
	more := exec.CommandContext(busy, n.writ, "bench", "--addr", n.address(grpcPort), "--entities", fmt.Sprint(o.entities), "--duration", "1h")
	if err := more.Start(); err != nil {
		return nil, nil, err
	}
	err = n.sample(ctx, &trace{}, more.Process, min(o.duration/2, o.brief/2), time.Second)
	n.stop(ctx, syscall.SIGKILL)
	stopLoad()
	_ = more.Wait() // reports its cancellation
	if err != nil {
		return nil, nil, err
	}
	ready, err := n.start(ctx)
	return t, []result{
		{name: "commands per second", value: t.PerSecond},
		{name: "p99, ms", value: t.Latency.P99},
		{name: "CPU seconds per 1,000 commands", value: t.CPU},
		{name: "peak anonymous memory, MB", value: t.peakMemory() / 1e6},
		{"commands that were refused or retried", t.Retries + t.Failed, "≤", 0, false},
		{"throughput of the last quarter ÷ that from 5 % to 30 % of the run", t.rate(0.75, 1) / t.rate(0.05, 0.3), "≥", 0.9, true},
		{name: "the client's CPU time per command from 5 % to 30 % of the run, µs", value: t.clientCost(0.05, 0.3)},
		{name: "the same in the last quarter", value: t.clientCost(0.75, 1)},
		{"bytes written per command", t.writtenPerCommand(), "≤", 8000, true},
		{"ready after SIGKILL, s", ready.Seconds(), "≤", 8, true},
	}, err
}

// disk uses few entities, so that the files hold little but keys and outcomes.
func disk(ctx context.Context, o options) ([]result, error) {
	return withNode(ctx, o, func(n *node) ([]result, error) {
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		if _, err := n.load(ctx, 1000, o.brief); err != nil {
			return nil, err
		}
		m, err := n.flushed(ctx)
		keys := m["writ_idempotency_keys_live"]
		return []result{
			{"bytes in use per remembered command", m["writ_shard_file_live_bytes"] / keys, "≤", 200, true},
			{name: "the same, with free pages", value: m["writ_shard_file_bytes"] / keys},
		}, err
	})
}

// flushed restarts the node in order, which flushes everything, and returns its metrics.
func (n *node) flushed(ctx context.Context) (map[string]float64, error) {
	n.stop(ctx, syscall.SIGTERM)
	if _, err := n.start(ctx); err != nil {
		return nil, err
	}
	return n.metrics(ctx)
}
