package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/problem"
	"writ/base/syncutil"
	"writ/internal/api/auth"
	"writ/sharding"
)

const (
	slowNodeClients = 8
	slowNodeCores   = 0.3
	// reactionTime is how long a cluster may take to list a slow node and work around it.
	reactionTime = 30 * time.Second
)

// slowCluster is a cluster whose nodes have slowNodeCores each, and whose third node is the one to slow down.
type slowCluster struct {
	options
	nodes    []*node
	victim   *node
	cpuGroup cpuGroup // the victim's
	client   *client.Client

	answered, late atomic.Int64
	loads          sync.WaitGroup
}

// slowPart is a way to slow a node down.
type slowPart struct {
	name       string // occurs in the problem's message
	prepare    func([]*node) error
	begin      func(*slowCluster) error
	stateBytes int
}

func slowParts() (disk, cpu, link slowPart) {
	return slowPart{"disk", prepareDisks, func(c *slowCluster) error { return c.victim.slowSyncs(time.Second) }, 1},
		slowPart{"CPU", func([]*node) error { return nil }, func(c *slowCluster) error { return c.cpuGroup.limit(slowNodeCores / 10) }, 1},
		slowPart{"link", prepareLinks, func(c *slowCluster) error { return c.victim.seat.Limit(2000) }, 7000}
}

func slowRows() []row {
	disk, cpu, link := slowParts()
	const rest = ", for twice -brief, beside a cluster in which it is drained by hand"
	return []row{
		{"slow-disk", "one node of three, and of five, has syncs of 1 s" + rest, disk.compare},
		{"slow-cpu", "the same with a tenth of the CPU", cpu.compare},
		{"slow-link", "the same with a link of 2 Mbit/s, and writes of 7 kB", link.compare},
		{"stalls", "a disk hangs for 7 s in every 20 for five times -brief, beside a cluster with --keep-leading-when-slow", stalls},
		{"at-rest", "leaderships that move in ten times -brief if all disks are slow, if one node is 30 ms away, and in a healthy cluster", atRest},
	}
}

// withSlowCluster runs an experiment on a new cluster, and audits it. The experiment's context ends its loads.
func withSlowCluster(ctx context.Context, o options, size int, prepare func([]*node) error, keepLeading bool, experiment func(context.Context, *slowCluster) error) (err error) {
	if o.writ, err = os.Executable(); err != nil {
		return err
	}
	o.memoryMB = 0
	groups := make([]cpuGroup, size)
	for i := range groups {
		if groups[i], err = newCPUGroup(fmt.Sprint("writ-soak-", os.Getpid(), "-", o.port, "-", i)); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, groups[i].remove()) }()
	}
	_, err = withManyNodes(ctx, o, size, func(nodes []*node) (_ []result, err error) {
		c := &slowCluster{options: o, nodes: nodes, victim: nodes[2], cpuGroup: groups[2]}
		for i, n := range nodes {
			n.env, n.cgroup = []string{churnNodeEnv + "=1"}, &groups[i]
			n.flags = []string{"--memory-max-mb", "256", fmt.Sprint("--keep-leading-when-slow=", keepLeading)}
			err = errors.Join(err, groups[i].limit(slowNodeCores))
		}
		if err := errors.Join(err, prepare(nodes)); err != nil {
			return nil, err
		}
		if err := startCluster(ctx, nodes, defaultShards); err != nil {
			return nil, err
		}
		if c.client, err = client.New(client.Config{Addresses: strings.Split(addresses(nodes, grpcPort), ",")}); err != nil {
			return nil, err
		}
		running, stop := context.WithCancel(ctx)
		err = experiment(running, c)
		stop()
		c.loads.Wait()
		if err = errors.Join(err, c.client.Close(), c.heal(ctx)); err != nil {
			return nil, err
		}
		return nil, nodes[0].audit(ctx)
	})
	return err
}

// heal ends all faults, and waits until the replicas have caught up.
func (c *slowCluster) heal(ctx context.Context) error {
	err := c.cpuGroup.limit(slowNodeCores)
	for _, n := range c.nodes {
		err = errors.Join(err, n.slowSyncs(0))
	}
	if c.victim.seat != nil {
		err = errors.Join(err, c.victim.seat.Limit(0))
	}
	return errors.Join(err, c.victim.await(ctx, time.Second, func() bool {
		status, err := statusOf(ctx, c.nodes[0])
		return err == nil && !problem.Has(status.GetProblems(), problem.ShardDegraded)
	}))
}

// load offers commands to the given shards, or to all, until the context ends. Each client waits for its answer.
func (c *slowCluster) load(ctx context.Context, clients int, perSecond float64, stateBytes int, shards ...uint32) {
	var ids []string
	for i, all := 0, sharding.Unsplit(defaultShards); len(ids) < 500; i++ {
		if ref := (entity.Ref{Tenant: auth.DefaultTenant, Kind: string(boxes), ID: fmt.Sprint(i)}); shards == nil || slices.Contains(shards, all.Locate(ref)) {
			ids = append(ids, ref.ID)
		}
	}
	turns := rate.NewLimiter(rate.Limit(perSecond), 1)
	for range clients {
		c.loads.Go(func() {
			for turns.Wait(ctx) == nil {
				began := time.Now()
				_, err := c.client.Submit(ctx, string(boxes), ids[rand.N(len(ids))], client.NewKey(), task{State: stateBytes}.message(), client.SubmitOptions{})
				if err == nil {
					c.answered.Add(1)
				}
				if time.Since(began) > time.Second || err != nil && ctx.Err() == nil {
					c.late.Add(1)
				}
			}
		})
	}
}

func (c *slowCluster) throughput(ctx context.Context, duration time.Duration) float64 {
	before, began := c.answered.Load(), time.Now()
	syncutil.Sleep(ctx, duration)
	return float64(c.answered.Load()-before) / time.Since(began).Seconds()
}

// listedAfter waits for reactionTime, and returns the seconds until the victim was listed as slow in the given part.
func (c *slowCluster) listedAfter(ctx context.Context, part string) float64 {
	ctx, cancel := context.WithTimeout(ctx, reactionTime)
	defer cancel()
	for began := time.Now(); syncutil.Sleep(ctx, time.Second); {
		status, _ := statusOf(ctx, c.nodes[0]) // a failed call lists nothing
		for _, p := range status.GetProblems() {
			if p.GetCode() == problem.NodeSlow && p.GetSubject().GetNode() == c.victim.id && strings.Contains(p.GetMessage(), part) {
				took := time.Since(began)
				log.Print(problem.Text(p))
				<-ctx.Done()
				return took.Seconds()
			}
		}
	}
	return math.Inf(1)
}

// sideBySide runs experiments at the same time, each with the ports for a cluster of the given size.
func sideBySide(o options, size int, experiments ...func(options) error) error {
	errs := make([]error, len(experiments))
	var running sync.WaitGroup
	for i, experiment := range experiments {
		own := o
		own.port += i * size * nodePorts
		running.Go(func() { errs[i] = experiment(own) })
	}
	running.Wait()
	return errors.Join(errs...)
}

// compare measures the throughput with one slow node: left alone, and with the handover off before and after a drain.
func (p slowPart) compare(ctx context.Context, o options) (results []result, err error) {
	for _, size := range []int{3, 5} {
		var listed, automatic, untreated, drainTime, drained float64
		run := func(keepLeading bool, then func(context.Context, *slowCluster) error) error {
			return withSlowCluster(ctx, o, size, p.prepare, keepLeading, func(ctx context.Context, c *slowCluster) error {
				c.load(ctx, slowNodeClients, o.offered, p.stateBytes)
				log.Printf("healthy: %.0f per second", c.throughput(ctx, o.brief/6))
				return errors.Join(p.begin(c), then(ctx, c))
			})
		}
		err = errors.Join(err, run(false, func(ctx context.Context, c *slowCluster) error {
			listed = c.listedAfter(ctx, p.name)
			automatic = c.throughput(ctx, 2*o.brief)
			return nil
		}), run(true, func(ctx context.Context, c *slowCluster) error {
			untreated = c.throughput(ctx, o.brief/4)
			began := time.Now()
			_, err := c.nodes[0].command(ctx, "cluster", "drain", c.victim.id, "--wait", "2m", "--addr", c.nodes[0].address(grpcPort))
			drainTime = time.Since(began).Seconds()
			syncutil.Sleep(ctx, o.brief/12)
			drained = c.throughput(ctx, o.brief/2)
			return err
		}))
		results = append(results,
			result{name: fmt.Sprintf("%d nodes: commands per second while the slow node leads", size), value: untreated},
			result{name: "drained by hand", value: drained},
			result{"left alone, from 30 s on ÷ drained by hand", automatic / drained, "≥", 0.9, true},
			result{"seconds until it is listed with its cause", listed, "≤", reactionTime.Seconds(), false},
			result{"seconds for the drain", drainTime, "≤", reactionTime.Seconds(), true})
		log.Print(results)
	}
	return results, err
}

// stalls measures the commands to the shards of a node whose disk keeps hanging, in an open loop.
func stalls(ctx context.Context, o options) ([]result, error) {
	const hang, period, perSecond = 7 * time.Second, 20 * time.Second, 20
	var automatic, control float64
	measure := func(keepLeading bool, percent *float64) func(options) error {
		return func(o options) error {
			return withSlowCluster(ctx, o, clusterNodes, prepareDisks, keepLeading, func(ctx context.Context, c *slowCluster) error {
				status, err := statusOf(ctx, c.nodes[0])
				var led []uint32
				for _, s := range status.GetShards() {
					if s.GetLeader() == c.victim.id {
						led = append(led, s.GetShard())
					}
				}
				c.load(ctx, perSecond*int(period.Seconds()), perSecond, 1, led...)
				for range 5 * o.brief / period {
					err = errors.Join(err, c.victim.hangSyncs(hang))
					syncutil.Sleep(ctx, period)
				}
				*percent = 100 * float64(c.late.Load()) / float64(c.answered.Load())
				return err
			})
		}
	}
	err := sideBySide(o, clusterNodes, measure(false, &automatic), measure(true, &control))
	if err != nil {
		return nil, err
	}
	return []result{
		{"percent of its shards' commands that take over a second", automatic, "≤", 5, false},
		{name: "with --keep-leading-when-slow", value: control},
	}, nil
}

// atRest counts the new terms in clusters in which no leadership should move.
func atRest(ctx context.Context, o options) ([]result, error) {
	const perSecond = 20
	var slow, distant, healthy float64
	measure := func(prepare func([]*node) error, syncs time.Duration, moves *float64) func(options) error {
		return func(o options) error {
			return withSlowCluster(ctx, o, clusterNodes, prepare, false, func(ctx context.Context, c *slowCluster) error {
				c.load(ctx, slowNodeClients, perSecond, 1)
				before, err := statusOf(ctx, c.nodes[0])
				for _, n := range c.nodes {
					err = errors.Join(err, n.slowSyncs(syncs))
				}
				log.Printf("%.1f per second", c.throughput(ctx, 10*o.brief))
				after, afterErr := statusOf(ctx, c.nodes[0])
				if err = errors.Join(err, afterErr); err != nil {
					return err
				}
				if syncs > 0 && !problem.Has(after.GetProblems(), problem.CommitsSlow) {
					return fmt.Errorf("the slow disks are not listed: %v", after.GetProblems())
				}
				for i, s := range before.GetShards() {
					*moves += float64(after.GetShards()[i].GetTerm() - s.GetTerm())
				}
				if after.GetMetaLeader() != before.GetMetaLeader() {
					*moves++
				}
				return nil
			})
		}
	}
	moveAway := func(nodes []*node) error {
		nodes[2].env = append(nodes[2].env, distanceEnv+"=30ms")
		return nil
	}
	err := sideBySide(o, clusterNodes, measure(prepareDisks, 200*time.Millisecond, &slow), measure(moveAway, 0, &distant), measure(prepareDisks, 0, &healthy))
	if err != nil {
		return nil, err
	}
	return []result{
		{"leaderships that move with syncs of 200 ms everywhere", slow, "≤", 0, false},
		{"with one node 30 ms away in each direction", distant, "≤", 0, false},
		{"in a healthy cluster", healthy, "≤", 0, false},
	}, nil
}
