package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
)

// writ measures a cluster of processes with default settings, by "writ bench".
func writ(nodes int, flags ...string) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		addresses, err := startWrit(ctx, r, nodes)
		if err != nil {
			return figures{}, err
		}
		return bench(ctx, r, nil, addresses, flags)
	}
}

// released is like writ, with nodes of the last release. The load always comes from this version.
func released(nodes int) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		r.server = r.release
		return writ(nodes)(ctx, r)
	}
}

// bench runs "writ bench". prefix holds the arguments that come before the subcommand.
func bench(ctx context.Context, r *run, prefix, addresses, flags []string) (figures, error) {
	flags = slices.Clone(flags)
	if !slices.ContainsFunc(flags, func(f string) bool { return strings.HasPrefix(f, "--entities=") }) {
		flags = append(flags, "--entities", strconv.Itoa(r.entities))
	}
	if r.rate > 0 {
		flags = append(flags, "--open", "--rate", strconv.Itoa(r.rate))
	}
	cmd := exec.CommandContext(ctx, r.writ, slices.Concat(prefix, []string{
		"bench", "--json", "--addr", strings.Join(addresses, ","), "--warmup", r.warmup.String(), "--duration", r.duration.String(),
	}, flags)...)
	cmd.Stderr = r.output
	var allocated float64
	var counting errgroup.Group
	if !slices.ContainsFunc(flags, func(f string) bool { return strings.HasPrefix(f, "--load=") }) { // other loads prepare their accounts first
		counting.Go(func() (err error) {
			allocated, err = r.allocationsPerCommand(ctx)
			return err
		})
	}
	out, err := cmd.Output() // fails unless its audit passes
	if err != nil {
		return figures{}, fmt.Errorf("writ bench: %w: %s", err, out)
	}
	var report struct {
		PerSecond float64                    `json:"acked_per_s"`
		Latency   struct{ P50, P99 float64 } `json:"latency_ms"`
		Processor float64                    `json:"processor_s_per_1000"`
		Backlog   struct {
			Before, After int
			Grew          bool
		}
	}
	err = errors.Join(json.Unmarshal(out, &report), counting.Wait())
	if b := report.Backlog; b.Grew {
		return figures{}, fmt.Errorf("the run does not count, because its backlog grew from %d to %d events", b.Before, b.After)
	}
	return figures{
		perSecond: report.PerSecond, p50: report.Latency.P50, p99: report.Latency.P99,
		processor: report.Processor, allocations: allocated,
	}, err
}

func startWrit(ctx context.Context, r *run, nodes int) (addresses []string, err error) {
	var names, gossip []string
	for i := range nodes {
		names, addresses = append(names, fmt.Sprint("n", i+1)), append(addresses, r.addressOn(i))
		gossip, r.http = append(gossip, r.addressOn(i)), append(r.http, r.addressOn(i))
	}
	for i, name := range names {
		if err := r.start(r.on(i)(r.server, "serve", "--cluster", "peers", "--id", name, "--dir", filepath.Join(r.dir, name),
			"--grpc", addresses[i], "--http", r.http[i], "--gossip", gossip[i], "--raft", r.addressOn(i),
			"--initial-nodes", strings.Join(names, ","), "--join", strings.Join(gossip, ","))); err != nil {
			return nil, err
		}
	}
	for _, address := range r.http {
		if out, err := exec.CommandContext(ctx, r.writ, "health", "--http", address, "--wait", "30s").CombinedOutput(); err != nil {
			return nil, fmt.Errorf("writ health: %w: %s", err, out)
		}
	}
	return addresses, nil
}
