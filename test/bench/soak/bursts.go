package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
	"writ/internal/tools/process"
)

// burstKills is how often a node is killed while it works off a burst.
const burstKills = 3

func (o options) scaled(n int) int { return max(1, int(o.scale*float64(n))) }

// broadcast checks that one small command to many large entities does not exhaust a node, also after kills,
// and that many lists and change streams of those entities do not either.
func broadcast(ctx context.Context, o options) ([]result, error) {
	return withBoxes(ctx, o, nil, func(c *boxCluster) ([]result, error) {
		n := o.scaled(10_000)
		if err := c.fill(ctx, n, 500_000); err != nil {
			return nil, err
		}
		if err := c.submit(ctx, "sender", task{Events: n, EventBytes: 10, To: string(boxes), Keys: n}); err != nil {
			return nil, err
		}
		err := c.watch(ctx, burstKills, func(ctx context.Context) error { return c.awaitCounts(ctx, n, n, 0) })
		if err == nil {
			err = c.watch(ctx, 0, func(ctx context.Context) error { return c.search(ctx, n) })
		}
		return []result{
			{name: "entities of 500 kB that got their event once", value: float64(n)},
			{"kills meanwhile", float64(c.kills), "≥", 1, true},
		}, err
	})
}

// midnight checks the same for timers that are due together.
func midnight(ctx context.Context, o options) ([]result, error) {
	return withBoxes(ctx, o, nil, func(c *boxCluster) ([]result, error) {
		n, began := o.scaled(10_000), time.Now()
		if err := c.fill(ctx, n, 200_000); err != nil {
			return nil, err
		}
		due := time.Now().Add(2*time.Since(began) + 5*time.Second)
		if err := c.tell(ctx, n, func(int) task { return task{Timers: 1, Due: due} }); err != nil {
			return nil, err
		}
		early := time.Until(due)
		if !syncutil.Sleep(ctx, early) {
			return nil, ctx.Err()
		}
		err := c.watch(ctx, 1, func(ctx context.Context) error { return c.awaitCounts(ctx, n, n, 0) })
		return []result{
			{name: "timers of 200 kB entities that fired once", value: float64(n)},
			{"seconds from setting the last timer until all were due", early.Seconds(), "≥", 0, false},
		}, err
	})
}

// outage checks that a sink that is down does not slow down other entities.
func outage(ctx context.Context, o options) (results []result, _ error) {
	for _, from := range []struct {
		name       string
		size, keys int
	}{{"small entities, each event with its own key", 10, maxEmitted}, {"entities of 300 kB, each with one key", 300_000, 1}} {
		more, err := withBoxes(ctx, o, nil, func(c *boxCluster) ([]result, error) {
			n := o.scaled(1000)
			c.nodes[0].auditWait = 2 * time.Second // the events never arrive
			if err := c.fill(ctx, n, from.size); err != nil {
				return nil, err
			}
			before, cpuBefore, err := c.throughput(ctx, o.brief/4)
			if err != nil {
				return nil, err
			}
			if err := c.tell(ctx, n, func(i int) task {
				return task{Events: maxEmitted, EventBytes: 10, To: sinkName, Prefix: fmt.Sprint(i, "-"), Keys: from.keys}
			}); err != nil {
				return nil, err
			}
			after, cpuAfter, err := c.throughput(ctx, o.brief/4)
			if err != nil {
				return nil, err
			}
			waiting, err := c.waiting(ctx)
			return []result{
				{"waiting events from " + from.name, waiting, "≥", float64(n * maxEmitted), false},
				{name: "commands per second before", value: before},
				{"throughput of other entities ÷ before", after / before, "≥", 0.8, true},
				{name: "the nodes' CPU time per command ÷ before", value: cpuAfter / cpuBefore},
			}, err
		})
		results = append(results, more...)
		if err != nil {
			return results, err
		}
	}
	return results, nil
}

// throughput sends commands to small boxes for the given time. It returns the commands per second, and the
// nodes' CPU time per command.
func (c *boxCluster) throughput(ctx context.Context, duration time.Duration) (rate, cpu float64, _ error) {
	used := func() (sum time.Duration) {
		for _, n := range c.nodes {
			own, _ := process.CPUTime(n.pid) // watch reports a node that has exited
			sum += own
		}
		return sum
	}
	var commands atomic.Int64
	began, before := time.Now(), used()
	err := c.watch(ctx, 0, func(ctx context.Context) error {
		return forEach(ctx, boxClients, func(ctx context.Context, _ int) (err error) {
			for err == nil && time.Since(began) < duration {
				err = c.submit(ctx, fmt.Sprint("other-", commands.Add(1)%1000), task{State: 10})
			}
			return err
		})
	})
	return float64(commands.Load()) / time.Since(began).Seconds(), (used() - before).Seconds() / float64(commands.Load()), err
}

// newKeys checks that calls to a sink under new keys leave nothing behind.
func newKeys(ctx context.Context, o options) ([]result, error) {
	const rounds, callsEach = 4, 100
	return withBoxes(ctx, o, shortWindow(), func(c *boxCluster) (results []result, _ error) {
		n := o.scaled(1000)
		if err := errors.Join(c.receive(), c.fill(ctx, n, 10)); err != nil {
			return nil, err
		}
		for round := 1; round <= rounds; round++ {
			if err := c.tell(ctx, n, func(i int) task {
				return task{Events: callsEach, EventBytes: 10, To: sinkName, Prefix: fmt.Sprint(round, "-", i, "-"), Keys: callsEach, Once: 1 << round}
			}); err != nil {
				return nil, err
			}
			if err := c.watch(ctx, 0, func(ctx context.Context) error { return c.awaitCounts(ctx, 0, 0, round*n*callsEach) }); err != nil {
				return nil, err
			}
			stored, err := c.lastingContent(ctx)
			if err != nil {
				return nil, err
			}
			results = append(results, result{name: fmt.Sprintf("stored after %d calls, kB", round*n*callsEach), value: stored / 1e3})
		}
		return append(results, result{"stored after round 4 ÷ after round 1", results[rounds-1].value / results[0].value, "≤", 1.1, false}), nil
	})
}

// burst is a load that a seed has drawn. Its sizes are in bytes.
type burst struct {
	Boxes, State int
	// Each of the first Senders boxes emits Events events to boxes, and makes Calls calls to the sink, which
	// share Keys keys.
	Senders, Events, EventBytes, Calls, CallBytes, Keys int
	// Each of the first Sleepers boxes sets Timers timers, which are due together.
	Sleepers, Timers int
	Replies, Reply   int
	Outage           time.Duration
	Kills            int
}

// drawBurst draws each number with equal odds for every order of magnitude. Each kind of work is limited to
// 100,000 items and 1 GB, times -scale.
func drawBurst(o options, seed uint64) (b burst) {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(most int) int { return int(math.Pow(float64(most)+1, random.Float64())) }
	// items prefers the upper end, because little work tests little.
	items := func(size int) int {
		most := max(1, min(o.scaled(100_000), o.scaled(1e9)/size))
		return max(upTo(most), upTo(most), upTo(most))
	}
	b.State, b.EventBytes, b.CallBytes, b.Reply = 10*upTo(200_000), 10*upTo(100_000), 10*upTo(100_000), 10*upTo(100_000)
	b.Boxes, b.Replies = items(b.State), items(b.Reply)
	events, calls, timers := items(b.State+b.EventBytes), items(b.CallBytes), items(b.State)
	b.Senders = upTo(min(b.Boxes, events, calls))
	b.Events, b.Calls = events/b.Senders, calls/b.Senders
	b.Keys, b.Timers = upTo(b.Calls), upTo(min(timers, maxEmitted))
	b.Sleepers = min(b.Boxes, timers/b.Timers)
	b.Outage, b.Kills = time.Duration(random.IntN(3))*10*time.Second, random.IntN(burstKills+1)
	return b
}

// generated runs the loads that -seeds seeds draw. Each must stay within the container, take effect once, and
// leave only its entities behind.
func generated(ctx context.Context, o options) (results []result, _ error) {
	for seed := o.seed; seed < o.seed+o.seeds; seed++ {
		b := drawBurst(o, seed)
		log.Printf("seed %d: %+v", seed, b)
		more, err := withBoxes(ctx, o, shortWindow(), func(c *boxCluster) ([]result, error) { return b.run(ctx, c) })
		if err != nil {
			return results, fmt.Errorf("seed %d: %w", seed, err)
		}
		for _, r := range more {
			r.name = fmt.Sprintf("seed %d: %s", seed, r.name)
			results = append(results, r)
		}
	}
	return results, nil
}

func (b burst) run(ctx context.Context, c *boxCluster) ([]result, error) {
	if err := c.fill(ctx, b.Boxes, b.State); err != nil {
		return nil, err
	}
	live, err := c.lastingContent(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.watch(ctx, b.Kills, func(ctx context.Context) error { return b.send(ctx, c) }); err != nil {
		return nil, err
	}
	after, err := c.lastingContent(ctx)
	if err != nil {
		return nil, err
	}
	// Large states would hide small leftovers, so look again without them.
	if err := c.tell(ctx, b.Boxes, func(int) task { return task{Delete: true} }); err != nil {
		return nil, err
	}
	left, err := c.lastingContent(ctx)
	const emptyFiles = 500e3 // what shard files keep beside entities, at most
	return []result{
		{"content after all windows ÷ before the load", after / max(live, emptyFiles), "≤", 1.25, false},
		{"content after all entities are deleted, kB", left / 1e3, "≤", emptyFiles / 1e3, false},
	}, err
}

// send starts all kinds of work at once, ends the sink's outage, and waits until everything has taken effect.
func (b burst) send(ctx context.Context, c *boxCluster) error {
	due := time.Now().Add(2 * killInterval)
	to := func(n int, of func(i int) task) func(context.Context) error {
		return func(ctx context.Context) error {
			return forEach(ctx, n, func(ctx context.Context, i int) error { return c.submit(ctx, fmt.Sprint(i), of(i)) })
		}
	}
	work := []func(context.Context) error{
		to(b.Senders, func(i int) task {
			return task{Events: b.Events, EventBytes: b.EventBytes, To: string(boxes), First: i * b.Events, Keys: b.Boxes, Once: 1}
		}),
		to(b.Senders, func(i int) task {
			return task{Events: b.Calls, EventBytes: b.CallBytes, To: sinkName, Prefix: fmt.Sprint(i, "-"), Keys: b.Keys, Once: 2}
		}),
		to(b.Sleepers, func(int) task { return task{Timers: b.Timers, Due: due, Once: 4} }),
		func(ctx context.Context) error {
			return forEach(ctx, b.Replies, func(ctx context.Context, i int) error {
				return c.submit(ctx, fmt.Sprint("asked-", i), task{Reply: b.Reply, Delete: true})
			})
		},
		func(ctx context.Context) error {
			if !syncutil.Sleep(ctx, b.Outage) {
				return ctx.Err()
			}
			return c.receive()
		},
	}
	if err := forEach(ctx, len(work), func(ctx context.Context, i int) error { return work[i](ctx) }); err != nil {
		return err
	}
	return c.awaitCounts(ctx, b.Boxes, b.Senders*b.Events+b.Sleepers*b.Timers, b.Senders*b.Calls)
}
