package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/client"
	"writ/base/syncutil"
	"writ/test/bench/load/plan"
)

// trigger is a passing cause of overload.
type trigger struct {
	name string
	// run causes the trouble for about the given time, and ends it. Meanwhile the load c.plan goes on, unless
	// run offers another.
	run func(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) error
	// work takes the place of run if it is not nil.
	work *workload
	// onlyLoad is set if no node is at fault. The trouble must then cost no leader, status call or readiness.
	onlyLoad bool
	// prepare may change the nodes before they start. It may be nil.
	prepare func([]*node) error
}

func triggers() []trigger {
	return slices.Concat([]trigger{
		{name: "spike", run: spikeLoad, onlyLoad: true},
		{name: "cpu-shortage", run: shortenCPU},
		{name: "pause", run: pauseNodes},
		{name: "cold-restart", run: restartNodes},
		{name: "broadcast", run: broadcastEvents, onlyLoad: true},
		{name: "slow-handler", run: slowHandlers, onlyLoad: true},
	}, slowTriggers(), bottleneckTriggers())
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// trouble checks that a cluster at half of its capacity recovers by itself from generated trouble. If the
// trouble is a workload that exceeds some bottleneck, it also judges how much of that work completes.
func trouble(ctx context.Context, o options) (all []result, failed error) {
	chosen := slices.DeleteFunc(triggers(), func(t trigger) bool { return o.trigger != "" && t.name != o.trigger })
	if len(chosen) == 0 {
		return nil, fmt.Errorf("there is no trigger %q", o.trigger)
	}
	for seed := o.seed; seed < o.seed+o.seeds && ctx.Err() == nil; seed++ {
		random := rand.New(rand.NewPCG(seed, 0))
		t := chosen[seed%uint64(len(chosen))] // so that consecutive seeds cover all triggers
		setup := loadSetup{oneOf(random, strings.Split(o.clients, ",")...), oneOf(random, 2*time.Second, 5*time.Second, 20*time.Second, time.Minute), t.prepare}
		skew, duration := oneOf(random, 0, 0.1, 0.5), oneOf(random, o.brief/6, o.brief/4, o.brief/3)
		name := fmt.Sprintf("seed %d (%s for %v, client %s, deadline %v, skew %g)", seed, t.name, duration, setup.client, setup.deadline, skew)
		if t.work != nil {
			name = fmt.Sprintf("seed %d (%s)", seed, t.name)
		}
		log.Print(name)
		results, err := withLoad(ctx, o, setup, func(c *loadedCluster) (_ []result, err error) {
			c.measureCapacity(ctx, skew)
			half, recovery := plan.Plan{Rate: c.capacity / 2, Skew: skew}, 0.0
			c.run(ctx, half, o.brief/30)
			var completed []result
			h := c.observe(ctx, func() {
				if t.work != nil {
					completed, err = t.work.overload(ctx, c, random)
				} else {
					err = t.run(ctx, c, random, duration)
				}
				if err == nil {
					recovery = c.recovery(ctx, half)
				}
			})
			results := []result{{name + ": seconds until the answers match", recovery, "≤", max(30, recoveryTarget(setup.client)), false}}
			if t.onlyLoad {
				results = append(results, result{"elections, failed status calls and failed readiness checks", h.newTerms + h.failedStatus + h.unready, "≤", 0, true})
			}
			return append(results, completed...), err
		})
		log.Print(results)
		all = append(all, results...)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		}
	}
	return all, failed
}

func spikeLoad(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) error {
	p := c.plan
	p.Rate = oneOf(random, 2.0, 3, 5) * c.capacity
	log.Printf("%+v: %+.0f", p, c.run(ctx, p, duration))
	return nil
}

func slowHandlers(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) error {
	p := c.plan
	p.Handler = oneOf(random, "sleep_40ms", "sleep_2s", "compute_1ms", "compute_3ms")
	log.Printf("%+v: %+.0f", p, c.run(ctx, p, duration))
	return nil
}

// victims returns the indexes of one or more nodes.
func victims(random *rand.Rand) []int {
	return random.Perm(clusterNodes)[:1+random.IntN(clusterNodes)]
}

func shortenCPU(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) (err error) {
	for _, i := range victims(random) {
		err = errors.Join(err, c.groups[i].limit(max(leastCores, c.cpu/oneOf(random, 3.0, 6))))
	}
	syncutil.Sleep(ctx, duration)
	return errors.Join(err, c.limitAll(c.cpu))
}

func pauseNodes(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) (err error) {
	for _, i := range victims(random) {
		err = errors.Join(err, syscall.Kill(c.nodes[i].pid, syscall.SIGSTOP))
		defer func() { err = errors.Join(err, syscall.Kill(c.nodes[i].pid, syscall.SIGCONT)) }()
	}
	syncutil.Sleep(ctx, duration)
	return err
}

// restartNodes kills nodes, and starts them again under their CPU limit and the clients' backlog.
func restartNodes(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) error {
	var restarts errgroup.Group
	for _, i := range victims(random) {
		restarts.Go(func() error {
			c.nodes[i].stop(ctx, syscall.SIGKILL)
			syncutil.Sleep(ctx, duration)
			took, err := c.nodes[i].start(ctx)
			log.Printf("%s was ready after %v", c.nodes[i].id, took.Round(time.Second))
			return err
		})
	}
	return restarts.Wait()
}

// broadcastEvents emits at once as many events as the cluster could answer commands in the given time.
func broadcastEvents(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) error {
	events := int(c.capacity * duration.Seconds())
	t := task{Events: events, To: plan.Kind, Prefix: "reader", Keys: oneOf(random, 1, 1000, events)}
	_, err := c.client.Submit(ctx, string(boxes), "sender", client.NewKey(), t.message(), client.SubmitOptions{})
	log.Printf("%d events to %d entities: %+.0f", events, t.Keys, c.run(ctx, c.plan, duration))
	return err
}
