package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	clusterNodes  = 3
	defaultShards = 8
)

// withCluster runs an experiment on three new nodes outside containers, once every shard is led by
// the node that should lead it.
func withCluster(ctx context.Context, o options, shards int, experiment func([]*node) ([]result, error)) ([]result, error) {
	return withNodes(ctx, o, func(nodes []*node) ([]result, error) {
		if err := startCluster(ctx, nodes, shards); err != nil {
			return nil, err
		}
		return experiment(nodes)
	})
}

// withNodes runs an experiment on three new nodes outside containers, which it has to start.
func withNodes(ctx context.Context, o options, experiment func([]*node) ([]result, error)) ([]result, error) {
	o.memoryMB = 0
	return withManyNodes(ctx, o, clusterNodes, experiment)
}

// withManyNodes runs an experiment on any number of new nodes, which it has to start.
func withManyNodes(ctx context.Context, o options, size int, experiment func([]*node) ([]result, error)) ([]result, error) {
	var add func(nodes []*node) ([]result, error)
	add = func(nodes []*node) ([]result, error) {
		if len(nodes) == size {
			return experiment(nodes)
		}
		own := o
		own.port += len(nodes) * nodePorts
		return withNode(ctx, own, func(n *node) ([]result, error) { return add(append(nodes, n)) })
	}
	return add(nil)
}

func startCluster(ctx context.Context, nodes []*node, shards int) error {
	for i, n := range nodes {
		n.id = fmt.Sprint("n", i+1)
	}
	errs := make([]error, len(nodes))
	var starting sync.WaitGroup
	for i, n := range nodes {
		n.cluster, n.flags = nodes, slices.Concat(n.flags, []string{"--shards", strconv.Itoa(shards), "--join", addresses(nodes, gossipPort)})
		starting.Go(func() { _, errs[i] = n.start(ctx) })
	}
	starting.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	conn, err := grpc.NewClient(nodes[0].address(grpcPort), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return nodes[0].await(ctx, 250*time.Millisecond, func() bool {
		status, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
		return err == nil && adminclient.LeadersSettled(status)
	})
}

// manyShards compares the throughput of 64 shards with that of 8, in turns.
func manyShards(ctx context.Context, o options) ([]result, error) {
	const rounds = 2
	rate, cpu := map[int]float64{}, map[int]float64{}
	for _, shards := range slices.Repeat([]int{8, 64}, rounds) {
		if _, err := withCluster(ctx, o, shards, func(nodes []*node) ([]result, error) {
			t, err := nodes[0].load(ctx, 1000, max(o.brief/6, time.Second))
			if err == nil {
				rate[shards] += t.PerSecond / rounds
				cpu[shards] += t.CPU / rounds
			}
			return nil, err
		}); err != nil {
			return nil, err
		}
	}
	return []result{
		{name: "commands per second with 8 shards", value: rate[8]},
		{name: "commands per second with 64 shards", value: rate[64]},
		{name: "CPU seconds per 1,000 commands with 8 shards", value: cpu[8]},
		{name: "CPU seconds per 1,000 commands with 64 shards", value: cpu[64]},
		{"throughput with 64 shards ÷ with 8", rate[64] / rate[8], "≥", 0.7, true},
	}, nil
}

// idle measures the CPU time of three nodes with 256 shards and no clients.
func idle(ctx context.Context, o options) ([]result, error) {
	// By then the first scrub and audit are over, and the control loops have slowed down.
	const calm = 20 * time.Second
	return withCluster(ctx, o, 256, func(nodes []*node) ([]result, error) {
		var used [2]time.Duration
		for i, wait := range []time.Duration{calm, o.brief / 3} {
			select {
			case <-ctx.Done():
				return nil, ctx.Err()
			case <-time.After(wait):
			}
			for _, n := range nodes {
				cpu, err := process.CPUTime(n.pid)
				if err = errors.Join(err, n.alive()); err != nil {
					return nil, err
				}
				used[i] += cpu
			}
		}
		return []result{{name: "percent of one core, all nodes together", value: 100 * float64(used[1]-used[0]) / float64(o.brief/3)}}, nil
	})
}
