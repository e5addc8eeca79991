package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"

	"writ/internal/tools/process"
	"writ/test/bench/load/plan"
)

// eachClient runs an experiment once for each of -clients, on a new cluster.
func eachClient(ctx context.Context, o options, prepare func([]*node) error, experiment func(c *loadedCluster, client string) ([]result, error)) (all []result, _ error) {
	for client := range strings.SplitSeq(o.clients, ",") {
		results, err := withLoad(ctx, o, loadSetup{client, time.Minute, prepare}, func(c *loadedCluster) ([]result, error) { return experiment(c, client) })
		for _, r := range results {
			r.name = client + ": " + r.name
			log.Print(r)
			all = append(all, r)
		}
		if err != nil {
			return all, fmt.Errorf("%s: %w", client, err)
		}
	}
	return all, nil
}

// recoveryTarget is the time in which a cluster must recover under a client's load, in seconds.
func recoveryTarget(client string) float64 {
	if client == "release" {
		return 90
	}
	return 15
}

// overload offers three times the capacity, between two periods at half of it.
func overload(ctx context.Context, o options) ([]result, error) {
	return eachClient(ctx, o, nil, func(c *loadedCluster, client string) ([]result, error) {
		c.measureCapacity(ctx, 0)
		half := plan.Plan{Rate: c.capacity / 2}
		control := c.run(ctx, half, o.brief/12)
		var spike plan.Counts
		var recovery float64
		h := c.observe(ctx, func() {
			spike = c.run(ctx, plan.Plan{Rate: 3 * c.capacity}, o.brief)
			recovery = c.recovery(ctx, half)
		})
		goodput := result{"answers ÷ capacity", spike.Answered / c.capacity, "≥", 0.5, true}
		switch client {
		case "writ":
			goodput.target = 0.7
		case "release":
			goodput.sign = ""
		}
		return []result{
			{name: "capacity, commands per second", value: c.capacity},
			{name: "at half of it: answers ÷ offered", value: control.Answered / control.Offered},
			{"overload: offered ÷ capacity", spike.Offered / c.capacity, "≥", 2.9, true},
			goodput,
			{name: fmt.Sprint("share of the answers within ", plan.Prompt), value: spike.Prompt / spike.Answered},
			{name: "unknown outcomes ÷ offered", value: spike.Unknown / spike.Offered},
			{"back at half: seconds until the answers match", recovery, "≤", recoveryTarget(client), true},
			{"elections", h.newTerms, "≤", 0, true},
			{"failed status calls", h.failedStatus, "≤", 0, true},
			{"failed readiness checks", h.unready, "≤", 0, true},
			{name: "most undelivered events on a node", value: h.peakEvents},
			{name: "peak resident memory, MB", value: h.peakMemory / 1e6},
		}, nil
	})
}

// goodput plots the answers against the offered load.
func goodput(ctx context.Context, o options) ([]result, error) {
	var answers [][]point
	results, err := eachClient(ctx, o, nil, func(c *loadedCluster, _ string) (results []result, _ error) {
		c.measureCapacity(ctx, 0)
		line := []point{{}}
		for _, factor := range []float64{0.5, 1, 1.5, 2, 3} {
			got := c.run(ctx, plan.Plan{Rate: factor * c.capacity}, o.brief/3)
			line = append(line, point{factor, got.Answered / c.capacity})
			results = append(results, result{name: fmt.Sprintf("answers ÷ capacity at %.1f times the capacity", got.Offered/c.capacity), value: got.Answered / c.capacity})
		}
		answers = append(answers, line)
		return results, nil
	})
	if err != nil {
		return results, err
	}
	return results, savePlot(o.out, "overload.svg", plot(strings.Split(o.clients, ","), chart{"Answers ÷ capacity, by offered load ÷ capacity", "×", answers}))
}

// refusalCost compares the nodes' CPU time for a refusal with that for a command. Their ratio r limits the
// answers at three times the capacity to (1-3r)/(1-r) of it.
func refusalCost(ctx context.Context, o options) ([]result, error) {
	capacity, command := map[string]float64{}, map[string]float64{}
	results, err := eachClient(ctx, o, nil, func(c *loadedCluster, client string) (_ []result, err error) {
		c.measureCapacity(ctx, 0)
		capacity[client] = c.capacity
		command[client], err = c.requestCost(ctx, plan.Plan{Callers: capacityCallers})
		return []result{{name: "CPU time of a command, µs", value: command[client]}}, err
	})
	if err != nil {
		return results, err
	}
	// One sleeping call fills a gate with this limit, so that it refuses all others.
	oneCall := func(nodes []*node) error {
		file := filepath.Join(nodes[0].root, "limits.json")
		for _, n := range nodes {
			n.env = append(n.env, "WRIT_LIMITS="+file)
		}
		return os.WriteFile(file, []byte(`{"gateway": {"InFlight": 1}}`), 0o600)
	}
	more, err := eachClient(ctx, o, oneCall, func(c *loadedCluster, client string) ([]result, error) {
		refusal, err := c.requestCost(ctx, plan.Plan{Rate: 2 * capacity[client], Handler: "sleep_1s"})
		r := refusal / command[client]
		return []result{
			{name: "CPU time of a refusal, µs", value: refusal},
			{name: "refusal ÷ command", value: r},
			{name: "the resulting limit on answers ÷ capacity", value: max(0, (1-3*r)/(1-r))},
		}, err
	})
	return append(results, more...), err
}

// requestCost returns the nodes' CPU time for one request of a load in µs, without what they use when idle.
func (c *loadedCluster) requestCost(ctx context.Context, load plan.Plan) (_ float64, err error) {
	totals := func() (cpu, requests float64) {
		for _, n := range c.nodes {
			m, metricsErr := n.metrics(ctx)
			used, cpuErr := process.CPUTime(n.pid)
			cpu, requests, err = cpu+float64(used.Microseconds()), requests+m["writ_requests_total"], errors.Join(err, metricsErr, cpuErr)
		}
		return cpu, requests
	}
	measure := func(p plan.Plan) (cpu, requests float64) {
		c.run(ctx, p, c.brief/20)
		cpuBefore, requestsBefore := totals()
		c.run(ctx, p, c.brief/10)
		cpu, requests = totals()
		return cpu - cpuBefore, requests - requestsBefore
	}
	idleCPU, idleRequests := measure(plan.Plan{})
	cpu, requests := measure(load)
	return (cpu - idleCPU) / (requests - idleRequests), err
}
