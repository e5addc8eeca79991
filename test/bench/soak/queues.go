package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/problem"
	"writ/base/syncutil"
	"writ/internal/tools/process"
	"writ/test/bench/load/plan"
)

// hotEntity offers one entity three times what it can handle, between two periods at half of that.
func hotEntity(ctx context.Context, o options) ([]result, error) {
	return eachClient(ctx, o, nil, func(c *loadedCluster, _ string) ([]result, error) {
		load := plan.Plan{Callers: 8, Skew: 1, Handler: "sleep_40ms"}
		capacity := c.run(ctx, load, o.brief/6).Answered
		c.run(ctx, plan.Plan{}, time.Second) // let the closed loop end
		var errs []error
		// measure returns the answers per second, and their share of the executed commands.
		measure := func(factor float64, duration time.Duration) (answered, share float64) {
			load.Callers, load.Rate = 0, factor*capacity
			before, beforeErr := c.total(ctx, "writ_executed_total")
			first := c.offer(load)
			answered = c.run(ctx, load, duration).Answered
			after, afterErr := c.total(ctx, "writ_executed_total")
			errs = append(errs, beforeErr, afterErr)
			return answered, (c.offer(load).Answered - first.Answered) / (after - before)
		}
		_, control := measure(0.5, o.brief/6)
		var answered, share float64
		h := c.observe(ctx, func() { answered, share = measure(3, o.brief) })
		load.Rate = capacity / 2
		return []result{
			{name: "capacity, commands per second", value: capacity},
			{name: "at half of it: answered ÷ executed", value: control},
			{"at three times: answered ÷ executed", share, "≥", 0.95, true},
			{"at three times: answered ÷ capacity", answered / capacity, "≥", 0.9, true},
			h.listed(problem.EntityBusy),
			{name: "back at half: seconds until the answers match", value: c.recovery(ctx, load)},
		}, errors.Join(errs...)
	})
}

// total sums a metric over all nodes.
func (c *loadedCluster) total(ctx context.Context, name string) (sum float64, _ error) {
	for _, n := range c.nodes {
		m, err := n.metrics(ctx)
		if err != nil {
			return 0, err
		}
		sum += m[name]
	}
	return sum, nil
}

// listed requires that the status has shown a problem.
func (h health) listed(code string) result {
	times := len(slices.DeleteFunc(slices.Clone(h.problems), func(other string) bool { return other != code }))
	return result{"reports of " + code, float64(times), "≥", 1, true}
}

// sleeperKind returns a kind whose command makes so many other entities each send an event of 10 ms to "hot".
func sleeperKind() entity.Definer {
	k := entity.NewKind[*count]("sleeper")
	entity.Handle(k, func(c *entity.Context, state, events *count) (*count, error) {
		for i := range events.GetValue() {
			c.Emit(entity.To("sleeper", fmt.Sprint(c.ID(), "-", i)), &blob{})
		}
		return state, nil
	})
	entity.On(k, func(c *entity.Context, state *count, event *blob) error {
		if c.ID() == "hot" {
			<-time.After(10 * time.Millisecond)
			state.Value++
		} else {
			c.Emit(entity.To("sleeper", "hot"), event)
		}
		return nil
	})
	return k
}

// backlog describes events of 10 ms that wait for an entity or a worker.
type backlog struct {
	name, kind, command, problem string
	thousands                    int
	// probed returns the id of an entity for which some of the events wait.
	probed func() string
}

// behindEvents measures reads and commands before and during a backlog of events.
func behindEvents(ctx context.Context, o options) (all []result, _ error) {
	o.cpu = max(o.cpu, 0.5) // the entity or the worker is to be the bottleneck, and not the node
	for _, b := range []backlog{
		{"entity", "sleeper", "google.protobuf.Int64Value", problem.EntityBusy, 14, func() string { return "hot" }},
		{"worker", "remote", "soak.v1.Broadcast", problem.WorkersBusy, 6, func() string { return fmt.Sprint(rand.IntN(6), "-", rand.IntN(1000)) }},
	} {
		results, err := withLoad(ctx, o, loadSetup{client: "writ", deadline: time.Minute}, func(c *loadedCluster) ([]result, error) {
			if b.problem == problem.WorkersBusy {
				stop, err := c.startSleeper(ctx)
				if err != nil {
					return nil, err
				}
				defer stop()
			}
			return b.measure(ctx, c)
		})
		for _, r := range results {
			r.name = b.name + ": " + r.name
			all = append(all, r)
		}
		if err != nil {
			return all, err
		}
	}
	return all, nil
}

// startSleeper deploys a Python app, and starts its one worker.
func (c *loadedCluster) startSleeper(ctx context.Context) (stop func(), _ error) {
	n := c.nodes[0]
	app := []string{"env", "PYTHONPATH=sdk/python", "WRIT_URL=http://" + n.address(httpPort), "python3", "-B", "test/bench/soak/testdata/sleeper.py"}
	if _, err := n.command(ctx, append([]string{"deploy", "--addr", n.address(grpcPort), "--"}, app...)...); err != nil {
		return nil, err
	}
	worker, err := process.Start(process.Command{Args: append(c.groups[clusterNodes].enter(), app...), Log: n.logPath()})
	return worker.Kill, err
}

func (b backlog) submit(ctx context.Context, c *loadedCluster, id string, events int64) error {
	command, err := anypb.New(&count{Value: events})
	if err == nil {
		command.TypeUrl = "type.googleapis.com/" + b.command
		_, err = c.client.Submit(ctx, b.kind, id, client.NewKey(), command, client.SubmitOptions{})
	}
	return err
}

// probe makes reads and commands in turns for the given time, and returns their 90th percentiles in milliseconds.
func (b backlog) probe(ctx context.Context, c *loadedCluster, duration time.Duration) (p90 [2]float64, _ error) {
	var took [2][]time.Duration
	for end := time.Now().Add(duration); time.Now().Before(end); {
		for i, call := range []func() error{
			func() error { _, err := c.client.Read(ctx, b.kind, b.probed(), client.ReadOptions{}); return err },
			func() error { return b.submit(ctx, c, b.probed(), 0) },
		} {
			syncutil.Sleep(ctx, rand.N(100*time.Millisecond))
			began := time.Now()
			if err := call(); err != nil {
				return p90, err
			}
			took[i] = append(took[i], time.Since(began))
		}
	}
	for i, times := range took {
		slices.Sort(times)
		p90[i] = 1000 * times[9*len(times)/10].Seconds()
	}
	return p90, nil
}

func (b backlog) measure(ctx context.Context, c *loadedCluster) ([]result, error) {
	control, err := b.probe(ctx, c, 10*time.Second)
	began, work := time.Now(), time.Duration(b.thousands)*10*time.Second
	for i := 0; i < b.thousands && err == nil; i++ {
		err = b.submit(ctx, c, fmt.Sprint(i), 1000)
	}
	if err != nil {
		return nil, err
	}
	var behind [2]float64
	h := c.observe(ctx, func() { behind, err = b.probe(ctx, c, work*3/4) })
	for waiting := 1.0; err == nil && waiting > 0 && time.Since(began) < 3*work && syncutil.Sleep(ctx, time.Second); {
		waiting, err = c.total(ctx, "writ_outbox_rows")
	}
	return []result{
		{name: "no events: p90 of reads, ms", value: control[0]},
		{name: "no events: p90 of commands, ms", value: control[1]},
		{"behind the events: p90 of reads, ms", behind[0], "≤", 200, true},
		{"behind the events: p90 of commands, ms", behind[1], "≤", 200, true},
		{"time to deliver them ÷ time of their handlers", time.Since(began).Seconds() / work.Seconds(), "≤", 1.5, true},
		h.listed(b.problem),
	}, err
}
