package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sync/errgroup"

	"writ/internal/tools/process"
)

// Every node of the row scaling has the same CPU limit, shards, clients and entities. The limit lets nine nodes and the
// load fit onto two cores.
const (
	scalingCPU     = 0.18
	scalingShards  = 4
	scalingClients = 32
	// scalingEntities is small, so that separate clusters finish creating them at about the same time.
	scalingEntities = 1000
)

// scaling measures how throughput grows with the number of nodes, for deposits without an event and for
// transfers between random entities. Its control is the same number of nodes in separate clusters of three, which
// share nothing but the machine.
func scaling(ctx context.Context, o options) (results []result, _ error) {
	loads := []string{"commands", "transfers"}
	charts := []chart{{"Deposits per second", " nodes", make([][]point, 2)}, {"Transfers per second", " nodes", make([][]point, 2)}}
	for _, size := range []int{3, 6, 9} {
		joined, err := clusterRates(ctx, o, size, size, loads)
		control := joined
		if err == nil && size > 3 {
			control, err = clusterRates(ctx, o, size, 3, loads)
		}
		if err != nil {
			return results, fmt.Errorf("%d nodes: %w", size, err)
		}
		for i, load := range loads {
			lines := charts[i].lines
			lines[0], lines[1] = append(lines[0], point{float64(size), joined[i]}), append(lines[1], point{float64(size), control[i]})
			results = append(results, result{name: fmt.Sprintf("%s per second on %d nodes", load, size), value: joined[i]})
			if size > 3 {
				results = append(results,
					result{name: "the same in separate clusters of three", value: control[i]},
					result{name: "one cluster ÷ separate clusters", value: joined[i] / control[i]})
			}
		}
	}
	return results, savePlot(o.out, "scaling.svg", plot([]string{"One cluster", "Separate clusters of three"}, charts...))
}

// clusterRates divides a number of nodes into clusters of one size. For each load, it returns the total throughput
// of those clusters, which run it at the same time.
func clusterRates(ctx context.Context, o options, total, size int, loads []string) ([]float64, error) {
	bench, rates := o.writ, make([]float64, len(loads))
	o.writ, o.memoryMB = o.wallet, max(o.memoryMB, 512)
	_, err := withManyNodes(ctx, o, total, func(all []*node) ([]result, error) {
		eachCluster := func(do func([]*node) error) error {
			var running errgroup.Group
			for nodes := range slices.Chunk(all, size) {
				running.Go(func() error { return do(nodes) })
			}
			return running.Wait()
		}
		if err := eachCluster(func(nodes []*node) error { return startCluster(ctx, nodes, scalingShards*size) }); err != nil {
			return nil, err
		}
		for _, n := range all {
			const period = 10_000 // µs; a short period keeps a throttled node's pauses short
			if _, err := docker(ctx, nil, "update", "--cpu-period", strconv.Itoa(period), "--cpu-quota", fmt.Sprint(int(scalingCPU*period)), n.name()); err != nil {
				return nil, err
			}
		}
		var mu sync.Mutex
		for i, load := range loads {
			if err := eachCluster(func(nodes []*node) error {
				t, err := sustained(ctx, bench, "--addr", addresses(nodes, grpcPort), "--load", load, "--payload", "0",
					"--entities", strconv.Itoa(scalingEntities*size), "--clients", strconv.Itoa(scalingClients*size),
					"--warmup", (o.brief / 12).String(), "--duration", (o.brief / 4).String())
				if err != nil {
					return fmt.Errorf("%s in clusters of %d: %w", load, size, err)
				}
				mu.Lock()
				defer mu.Unlock()
				rates[i] += t.PerSecond
				return nil
			}); err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	return rates, err
}

// latency measures the latency of transfers on three nodes at several fixed rates, for this version and for the
// last release.
func latency(ctx context.Context, o options) (results []result, _ error) {
	const shards = 8
	bench, versions := o.writ, []string{"This version", "Last release"}
	p50, p99 := make([][]point, len(versions)), make([][]point, len(versions))
	for i, wallet := range []string{o.wallet, o.wallet + "-release"} {
		o.writ = wallet
		if _, err := withCluster(ctx, o, shards, func(nodes []*node) ([]result, error) {
			for _, rate := range []float64{100, 250, 500, 1000, 2000, 3000} {
				t, err := sustained(ctx, bench, "--addr", addresses(nodes, grpcPort), "--load", "transfers", "--open", "--rate", fmt.Sprint(rate),
					"--warmup", (o.brief / 60).String(), "--duration", (o.brief / 6).String())
				if err != nil {
					return nil, fmt.Errorf("%s at %g per second: %w", wallet, rate, err)
				}
				p50[i], p99[i] = append(p50[i], point{rate, t.Latency.P50}), append(p99[i], point{rate, t.Latency.P99})
				results = append(results,
					result{name: fmt.Sprintf("%s, %g transfers per second: p50, ms", versions[i], rate), value: t.Latency.P50},
					result{name: "p99, ms", value: t.Latency.P99})
			}
			return nil, nil
		}); err != nil {
			return results, err
		}
	}
	return results, savePlot(o.out, "latency.svg", plot(versions, chart{"Median latency, ms", "/s", p50}, chart{"p99 latency, ms", "/s", p99}))
}

// sustained runs "writ bench", and fails if the audit does or if the backlog of events grows.
func sustained(ctx context.Context, writ string, flags ...string) (*trace, error) {
	out, err := process.Run(ctx, process.Command{Args: append([]string{writ, "bench", "--json"}, flags...)})
	if err != nil {
		return nil, err
	}
	var report struct {
		trace
		Backlog struct{ Grew bool } `json:"backlog"`
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil || report.Backlog.Grew {
		return nil, fmt.Errorf("the report cannot be read, or the backlog of events grew: %.2000s", out)
	}
	return &report.trace, nil
}
