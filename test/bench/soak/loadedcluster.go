package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/actors/client"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/bench/load/plan"
)

const (
	// capacityCallers is the size of the closed loop that measures the capacity.
	capacityCallers = 128
	// checkInterval is the time between two checks of the status and of readiness, and also their timeout.
	checkInterval = 5 * time.Second
)

// loadedCluster is three nodes with -cpu cores and a memory budget of 256 MiB each, and a process of test/bench/load.
type loadedCluster struct {
	options
	nodes  []*node
	groups []cpuGroup // one for each node, and then one for the load
	client *client.Client
	// capacity is in commands per second. measureCapacity sets it.
	capacity float64

	mu     sync.Mutex
	plan   plan.Plan
	plans  *json.Encoder
	counts *json.Decoder
	err    error // the first failure of the load's process
}

// loadSetup describes a loadedCluster.
type loadSetup struct {
	// client is a client of test/bench/load, or "release" for Writ's client of the last release.
	client   string
	deadline time.Duration
	// prepare may change the nodes before they start. It may be nil.
	prepare func([]*node) error
}

// withLoad runs an experiment on a new cluster, and audits it.
func withLoad(ctx context.Context, o options, setup loadSetup, experiment func(*loadedCluster) ([]result, error)) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	c := &loadedCluster{options: o}
	for i := range clusterNodes + 1 {
		g, groupErr := newCPUGroup(fmt.Sprint("writ-soak-", os.Getpid(), "-", i))
		defer func() { err = errors.Join(err, g.remove()) }()
		if groupErr != nil {
			return nil, groupErr
		}
		c.groups = append(c.groups, g)
	}
	return withNodes(ctx, o, func(nodes []*node) (_ []result, err error) {
		c.nodes = nodes
		if err := c.startNodes(ctx, setup); err != nil {
			return nil, err
		}
		if c.client, err = client.New(client.Config{Addresses: strings.Split(addresses(nodes, grpcPort), ",")}); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, c.client.Close()) }()
		stop, err := c.startLoad(ctx, setup)
		if err != nil {
			return nil, err
		}
		results, err := experiment(c)
		c.run(ctx, plan.Plan{}, time.Second/4) // the calls that are due still start
		sent := c.offer(plan.Plan{})
		stop()
		if err := errors.Join(err, c.err, ctx.Err()); err != nil {
			return results, err
		}
		return results, c.audit(ctx, sent)
	})
}

func (c *loadedCluster) startNodes(ctx context.Context, setup loadSetup) error {
	for i, n := range c.nodes {
		n.env, n.flags, n.cgroup = []string{churnNodeEnv + "=1"}, []string{"--memory-max-mb", "256", "--http-api", "on"}, &c.groups[i]
	}
	if setup.prepare != nil {
		if err := setup.prepare(c.nodes); err != nil {
			return err
		}
	}
	if err := startCluster(ctx, c.nodes, defaultShards); err != nil {
		return err
	}
	return c.limitAll(c.cpu)
}

func (c *loadedCluster) limitAll(cores float64) (err error) {
	for i := range c.nodes {
		err = errors.Join(err, c.groups[i].limit(cores))
	}
	return err
}

func (c *loadedCluster) startLoad(ctx context.Context, setup loadSetup) (stop func(), _ error) {
	binary, port := c.generator, grpcPort
	if setup.client == "release" {
		binary, setup.client = binary+"-release", "writ"
	}
	if strings.HasPrefix(setup.client, "http") {
		port = httpPort
	}
	cmd := exec.CommandContext(ctx, binary, "-client", setup.client, "-addr", addresses(c.nodes, port), "-deadline", setup.deadline.String())
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	c.plans, c.counts, c.err = json.NewEncoder(in), json.NewDecoder(out), c.groups[clusterNodes].add(cmd.Process.Pid)
	return func() {
		_ = cmd.Process.Signal(syscall.SIGKILL)
		_ = cmd.Wait() // reports the signal
	}, nil
}

// audit checks the stored data, and that the ledger has got one event for each answered command and none for
// a refused one.
func (c *loadedCluster) audit(ctx context.Context, sent plan.Counts) error {
	if err := errors.Join(c.limitAll(1), c.nodes[0].audit(ctx)); err != nil {
		return err
	}
	ledger, err := c.client.Read(ctx, "ledger", "all", client.ReadOptions{})
	if err != nil {
		return err
	}
	total, _ := ledger.State.(*count)
	if got, doubtful := float64(total.GetValue()), sent.Unknown+sent.Open; got < sent.Answered || got > sent.Answered+doubtful {
		return fmt.Errorf("the ledger has %.0f deposits, but %.0f were answered and %.0f have an unknown outcome", got, sent.Answered, doubtful)
	}
	return nil
}

// offer changes the load, and returns its counts so far.
func (c *loadedCluster) offer(p plan.Plan) (counts plan.Counts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.plan = p
	if c.err == nil {
		c.err = errors.Join(c.plans.Encode(p), c.counts.Decode(&counts))
	}
	return counts
}

// run offers a load for the given time, and returns its counts per second. The load goes on afterwards.
func (c *loadedCluster) run(ctx context.Context, p plan.Plan, duration time.Duration) plan.Counts {
	a, began := c.offer(p), time.Now()
	syncutil.Sleep(ctx, duration)
	b, s := c.offer(p), time.Since(began).Seconds()
	return plan.Counts{
		Offered: (b.Offered - a.Offered) / s, Answered: (b.Answered - a.Answered) / s, Prompt: (b.Prompt - a.Prompt) / s,
		Unknown: (b.Unknown - a.Unknown) / s, Open: b.Open,
	}
}

// measureCapacity runs a closed loop.
func (c *loadedCluster) measureCapacity(ctx context.Context, skew float64) {
	loop := plan.Plan{Callers: capacityCallers, Skew: skew}
	c.run(ctx, loop, c.brief/12)
	c.capacity = c.run(ctx, loop, c.brief/6).Answered
	log.Printf("the capacity is %.0f commands per second", c.capacity)
}

// recovery offers a load until the cluster has answered 95 % of it for ten seconds, and returns the seconds
// before that period began. It gives up after two minutes.
func (c *loadedCluster) recovery(ctx context.Context, p plan.Plan) float64 {
	const half, giveUp = 5, 120
	var answered []float64
	enough := func(seconds []float64) bool {
		sum := 0.0
		for _, n := range seconds {
			sum += n
		}
		return sum >= 0.95*half*p.Rate
	}
	for ctx.Err() == nil && len(answered) < giveUp+2*half {
		answered = append(answered, c.run(ctx, p, time.Second).Answered)
		if from := len(answered) - 2*half; from >= 0 && enough(answered[from:from+half]) && enough(answered[from+half:]) {
			return float64(from)
		}
	}
	return giveUp
}

// health is what an operator has seen of a cluster.
type health struct {
	newTerms, failedStatus, unready float64
	peakMemory, peakEvents          float64
	problems                        []string
}

// observe checks and logs the cluster's health while work runs.
func (c *loadedCluster) observe(ctx context.Context, work func()) (h health) {
	working, done := context.WithCancel(ctx)
	firstTerms := c.check(ctx, 0, &h)
	var checking sync.WaitGroup
	checking.Go(func() {
		for i, more := 1, true; more; i++ {
			more = syncutil.Sleep(working, checkInterval)
			h.newTerms = max(h.newTerms, c.check(ctx, i, &h)-firstTerms)
		}
	})
	work()
	done()
	checking.Wait()
	return h
}

// check asks one node for the cluster's status, and all for their readiness. It returns the sum of the terms.
func (c *loadedCluster) check(ctx context.Context, round int, h *health) (terms float64) {
	asked := c.nodes[round%len(c.nodes)]
	status, err := statusOf(ctx, asked)
	if err != nil {
		h.failedStatus++
		log.Print("status: ", err)
	}
	for _, shard := range status.GetShards() {
		terms += float64(shard.GetTerm())
	}
	var codes []string
	for _, p := range status.GetProblems() {
		codes = append(codes, p.GetCode())
		if !slices.Contains(h.problems, p.GetCode()) {
			log.Print(p.GetCode(), ": ", p.GetMessage())
		}
	}
	h.problems = append(h.problems, codes...)
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	for _, n := range c.nodes {
		if _, err := n.get(ctx, "/readyz"); err != nil {
			h.unready++
		}
	}
	m, _ := asked.metrics(ctx) // a node that does not answer has counted as not ready
	h.peakMemory, h.peakEvents = max(h.peakMemory, m["process_resident_memory_bytes"]), max(h.peakEvents, m["writ_outbox_rows"])
	log.Printf("%s: executed %.0f, refused %.0f, windows %.0f, waiting %.0f, events %.0f, goroutines %.0f, terms %.0f, problems %v", asked.id,
		m["writ_executed_total"], m["writ_gate_refused_total"], m["writ_gate_window"], m["writ_gate_waiting"], m["writ_outbox_rows"], m["go_goroutines"], terms, slices.Compact(codes))
	return terms
}

// statusOf makes the call of "writ cluster status" on a new connection, without a retry.
func statusOf(ctx context.Context, n *node) (*nodev1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	conn, err := grpc.NewClient(n.address(grpcPort), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{Links: true})
}
