package main

import (
	"context"
	"log"
	"slices"
)

// ordinary compares this version with the last release under a closed loop, which overloads neither. Both
// clusters run throughout and get short loads in turns, so that changes in the machine's speed affect both.
func ordinary(ctx context.Context, o options) ([]result, error) {
	const rounds = 9
	old := o
	old.writ, old.port = o.writ+"-release", o.port+clusterNodes*nodePorts
	return withCluster(ctx, o, defaultShards, func(current []*node) ([]result, error) {
		return withCluster(ctx, old, defaultShards, func(release []*node) (_ []result, err error) {
			var rate, p99, cpu []float64
			for round := range rounds {
				var t [2]*trace
				for _, i := range []int{round % 2, 1 - round%2} {
					if t[i], err = sustained(ctx, o.writ, "--addr", addresses([][]*node{current, release}[i], grpcPort),
						"--warmup", (o.brief / 60).String(), "--duration", (o.brief / 12).String()); err != nil {
						return nil, err
					}
				}
				log.Printf("%.0f and %.0f commands per second, p99 %.1f and %.1f ms", t[0].PerSecond, t[1].PerSecond, t[0].Latency.P99, t[1].Latency.P99)
				rate, p99, cpu = append(rate, t[0].PerSecond/t[1].PerSecond), append(p99, t[0].Latency.P99/t[1].Latency.P99), append(cpu, t[0].CPU/t[1].CPU)
			}
			middle := func(ratios []float64) float64 { return slices.Sorted(slices.Values(ratios))[rounds/2] }
			return []result{
				{"throughput ÷ last release", middle(rate), "≥", 0.95, true},
				{"p99 ÷ last release", middle(p99), "≤", 1.05, true},
				{name: "CPU time per command ÷ last release", value: middle(cpu)},
			}, nil
		})
	})
}
