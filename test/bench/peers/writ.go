package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/base/testutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/bench/peers/metrics"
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

// called measures a cluster with the same load as the other systems.
func called(nodes int, via connect) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		l, audit, err := loadOnWrit(ctx, r, nodes, payload)
		if err != nil {
			return figures{}, err
		}
		c, err := via(ctx, r)
		if err != nil {
			return figures{}, err
		}
		return l.all(ctx, c, audit)
	}
}

// loadOnWrit starts a cluster, and waits until its leaders are balanced. It returns a load for it, and a
// function that checks that each of that load's commands has had one effect.
func loadOnWrit(ctx context.Context, r *run, nodes, payload int) (l *load, audit func() error, err error) {
	if r.grpc, err = startWrit(ctx, r, nodes); err != nil {
		return nil, nil, err
	}
	conn, err := dial(ctx, r.grpc[0], r.credentials.adminOptions()...)
	if err != nil {
		return nil, nil, err
	}
	admin, l := nodev1.NewAdminServiceClient(conn), newLoad(r, payload)
	r.admin = admin
	l.settle = func(ctx context.Context, commandsPerSecond float64) error {
		pending, err := adminclient.PendingEvents(ctx, admin)
		if float64(pending) > max(2*commandsPerSecond, 100) { // acknowledgements alone can lag by a second
			return fmt.Errorf("the run does not count, because it has left a backlog of %d events", pending)
		}
		return cmp.Or(err, adminclient.AwaitDelivery(ctx, admin, time.Minute))
	}
	audit = func() error {
		report, err := adminclient.Audit(ctx, admin, time.Minute)
		if err == nil && (!report.OK || int64(report.Effects) != l.done.Count) {
			return fmt.Errorf("audit after %d commands: %+v", l.done.Count, report)
		}
		return err
	}
	return l, audit, testutil.Poll(ctx, "wait for the leaders", func(ctx context.Context) error {
		status, err := admin.Status(ctx, &nodev1.StatusRequest{})
		if err == nil && !adminclient.LeadersSettled(status) {
			return errors.New("the leaders are not balanced")
		}
		return err
	})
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
	out, err := process.Run(ctx, process.Command{Args: slices.Concat([]string{r.writ}, prefix, []string{
		"bench", "--json", "--addr", strings.Join(addresses, ","), "--warmup", r.warmup.String(), "--duration", r.duration.String(),
	}, flags)})
	if err != nil { // also if its audit fails
		return figures{}, err
	}
	var report struct {
		PerSecond float64                         `json:"acked_per_s"`
		Latency   struct{ P50, P99, Max float64 } `json:"latency_ms"`
		Processor float64                         `json:"processor_s_per_1000"`
		Backlog   struct {
			Before, After int
			Grew          bool
		}
	}
	err = json.Unmarshal([]byte(out), &report)
	if b := report.Backlog; b.Grew {
		return figures{}, fmt.Errorf("the run does not count, because its backlog grew from %d to %d events", b.Before, b.After)
	}
	return figures{
		perSecond: report.PerSecond, p50: report.Latency.P50, p99: report.Latency.P99, longest: report.Latency.Max,
		processor: report.Processor,
	}, err
}

// startWrit starts a cluster. prefix holds the arguments that come before the subcommand.
func startWrit(ctx context.Context, r *run, nodes int, prefix ...string) (addresses []string, err error) {
	var addrs []string
	for i := range nodes * process.AddrsPerNode {
		addrs = append(addrs, r.addressOn(i/process.AddrsPerNode))
	}
	layout := process.Layout("peers", r.dir, addrs)
	for i, n := range layout {
		addresses, r.http = append(addresses, n.GRPC), append(r.http, n.HTTP)
		args := slices.Concat(r.on(i), []string{r.server}, prefix, n.Args("--http-api", "on"), r.nodeFlags)
		// The last release would refuse the flags --init and --insecure, but ignores their variables.
		node, err := r.start(process.Command{Args: args, Env: append(r.credentials.nodeEnv(n.ID), "WRIT_INIT=true", "WRIT_INSECURE=true")})
		if err != nil {
			return nil, err
		}
		r.nodes = append(r.nodes, node)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i, p := range r.nodes {
		if err := p.Await(ctx, 50*time.Millisecond, layout[i].Ready); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

// auditNodes runs Writ's own audit. It does nothing for other systems.
func (r *run) auditNodes(ctx context.Context) error {
	if r.admin == nil {
		return nil
	}
	report, err := adminclient.Audit(ctx, r.admin, time.Minute)
	if err == nil && !report.OK {
		return fmt.Errorf("audit: %+v", report)
	}
	return err
}

// metric returns the sum of a metric over all nodes.
func (r *run) metric(ctx context.Context, name string) (float64, error) {
	web := r.credentials.httpClient()
	defer web.CloseIdleConnections()
	scrapes, err := metrics.Scrape(ctx, web, r.credentials.scheme(), r.http)
	return scrapes.Sum(name), err
}

// peakMemory returns the sum of the nodes' peak resident memory, in MiB.
func (r *run) peakMemory() (sum float64, _ error) {
	for _, node := range r.nodes {
		kib, err := process.Stat(node.PID(), "status", "VmHWM")
		if err != nil {
			return 0, err
		}
		sum += kib / 1024
	}
	return sum, nil
}
