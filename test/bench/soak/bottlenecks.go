package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/syncutil"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/bench/load/plan"
)

const (
	errands     entity.Name[*count] = "errand"
	vendorSink                      = "vendor"
	errandLimit                     = 10 * time.Second
	// lightRate is the rate of the deposits that go on beside a workload.
	lightRate = 20
)

// errandKind returns a kind whose saga makes two requests within errandLimit. Its command is the id of the till that
// gets them, or the name of the sink.
func errandKind() entity.Definer {
	k, deposit := errands.Kind(), entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](entity.Name[*accountv1.Balance](plan.Kind))
	vendor := entity.NewSink[*accountv1.Deposit, *accountv1.Balance](errands, vendorSink, "")
	vendor.ForSagas(k)
	run := entity.NewCommand[*wrapperspb.StringValue, *count](errands).Saga(k, errandLimit)
	next := entity.NewStep[*accountv1.Balance](run, "next")
	request := func(c *entity.Context, to string) *entity.Next {
		if nothing := (&accountv1.Deposit{}); to != vendorSink {
			return deposit.Request(to, nothing).Undo(deposit.Request(to, nothing)).Then(next)
		}
		return vendor.Request(c.ID(), &accountv1.Deposit{}).Undo(vendor.Request(c.ID(), &accountv1.Deposit{})).Then(next)
	}
	run.Start(func(c *entity.Context, _ *count, to *wrapperspb.StringValue) (*entity.Next, error) {
		return request(c, to.GetValue()), nil
	})
	next.Handle(func(c *entity.Context, answers *count, _ *accountv1.Balance) (*entity.Next, error) {
		answers.Value++
		if answers.GetValue() == 2 {
			return run.Finish(answers), nil
		}
		return request(c, run.Command(c).GetValue()), nil
	})
	return k
}

// workload is a kind of work, and the part of the cluster that limits it.
type workload struct {
	name string
	// share is the part of the capacity that must be answered under overload.
	share float64
	// setUp may be nil, and so may the function that it returns.
	setUp func(context.Context, *loadedCluster) (stop func(), _ error)
	call  func(ctx context.Context, c *loadedCluster, n int64) error
}

// bottleneckTriggers returns the triggers of the row trouble that overload the cluster with one workload.
func bottleneckTriggers() (list []trigger) {
	errand := func(to func(n int64) string) func(context.Context, *loadedCluster, int64) error {
		return func(ctx context.Context, c *loadedCluster, n int64) error {
			_, err := c.client.Submit(ctx, string(errands), client.NewKey(), "k", wrapperspb.String(to(n)), client.SubmitOptions{})
			return err
		}
	}
	store := func(bytes int) func(context.Context, *loadedCluster, int64) error {
		return func(ctx context.Context, c *loadedCluster, n int64) error {
			_, err := c.client.Submit(ctx, string(boxes), fmt.Sprint(n%200), client.NewKey(), task{State: bytes}.message(), client.SubmitOptions{})
			return err
		}
	}
	for _, w := range []workload{
		{"sagas-entity", 0.8, nil, errand(func(int64) string { return "sleep_20ms_hot" })},
		{"sagas-cpu", 0.8, nil, errand(func(n int64) string { return fmt.Sprint("compute_2ms_", n%1000) })},
		{"sagas-sink", 0.8, startVendor, errand(func(int64) string { return vendorSink })},
		{
			"sagas-worker", 0.8, func(ctx context.Context, c *loadedCluster) (func(), error) { return c.startSleeper(ctx) },
			func(ctx context.Context, c *loadedCluster, n int64) error {
				return backlog{kind: "remote", command: "soak.v1.Errand"}.submit(ctx, c, client.NewKey(), n)
			},
		},
		{"large-states", 0.7, nil, store(500_000)},
		{"slow-writes", 0.7, throttleDisks, store(60_000)},
	} {
		list = append(list, trigger{name: w.name, work: &w, onlyLoad: true, prepare: prepareDisks})
	}
	return list
}

// startVendor defines a sink with one slot on each node, whose receiver takes 50 ms.
func startVendor(ctx context.Context, c *loadedCluster) (stop func(), _ error) {
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		syncutil.Sleep(r.Context(), 50*time.Millisecond)
		_, _ = io.WriteString(w, "{}")
	}))
	n := c.nodes[0]
	file := filepath.Join(n.root, "sinks.json")
	err := os.WriteFile(file, fmt.Appendf(nil, `{%q: {"concurrency": %d, "http": {"url": %q, "key_window": "24h"}}}`, vendorSink, clusterNodes, vendor.URL), 0o600)
	if err == nil {
		_, err = n.command(ctx, "sinks", "set", "-f", file, "--addr", n.address(grpcPort))
	}
	return vendor.Close, err
}

func throttleDisks(_ context.Context, c *loadedCluster) (stop func(), err error) {
	for _, n := range c.nodes {
		err = errors.Join(err, n.throttleWrites(12_000_000))
	}
	return nil, err
}

// workRun counts the results of a workload's calls.
type workRun struct {
	*workload
	cluster                   *loadedCluster
	calls, answered, rejected atomic.Int64
	callers                   sync.WaitGroup
}

func (r *workRun) once(ctx context.Context) {
	err := r.call(ctx, r.cluster, r.calls.Add(1))
	if _, rejected := errors.AsType[*client.RejectedError](err); rejected {
		r.rejected.Add(1)
	} else if err == nil {
		r.answered.Add(1)
	}
}

// offer starts calls at a rate, and returns how many per second were answered and rejected meanwhile.
func (r *workRun) offer(ctx context.Context, rate float64, duration time.Duration) (answered, rejected float64) {
	r.answered.Store(0)
	r.rejected.Store(0)
	began := time.Now()
	for sent := 0.0; time.Since(began) < duration && syncutil.Sleep(ctx, 10*time.Millisecond); {
		for ; sent < rate*time.Since(began).Seconds(); sent++ {
			r.callers.Go(func() { r.once(ctx) })
		}
	}
	seconds := time.Since(began).Seconds()
	return float64(r.answered.Load()) / seconds, float64(r.rejected.Load()) / seconds
}

// measureCapacity returns the answers per second of a closed loop. It warms up for as long as it measures, because a new
// cluster is faster until its flushes and compactions begin.
func (r *workRun) measureCapacity(ctx context.Context, duration time.Duration) (capacity float64) {
	const callers = 32
	var done atomic.Bool
	for range callers {
		r.callers.Go(func() {
			for !done.Load() && ctx.Err() == nil {
				r.once(ctx)
			}
		})
	}
	syncutil.Sleep(ctx, duration)
	capacity, _ = r.offer(ctx, 0, duration)
	done.Store(true)
	r.callers.Wait()
	return capacity
}

// overload offers a multiple of the workload's capacity beside a light load of deposits, and then half of it.
func (w *workload) overload(ctx context.Context, c *loadedCluster, random *rand.Rand) ([]result, error) {
	if w.setUp != nil {
		stop, err := w.setUp(ctx, c)
		if stop != nil {
			defer stop()
		}
		if err != nil {
			return nil, err
		}
	}
	r, light := &workRun{workload: w, cluster: c}, plan.Plan{Rate: lightRate}
	calls, cancel := context.WithCancel(ctx)
	defer cancel()
	c.offer(light)
	capacity, factor := r.measureCapacity(calls, c.brief/4), oneOf(random, 2.0, 3)
	log.Printf("%s: the capacity is %.0f per second, and %g times that is offered", w.name, capacity, factor)
	r.offer(calls, factor*capacity, c.brief)
	before := c.offer(light)
	answered, rejected := r.offer(calls, factor*capacity, c.brief/3)
	after := c.offer(light)
	r.offer(calls, capacity/2, 15*time.Second)
	recovered, _ := r.offer(calls, capacity/2, 5*time.Second)
	cancel()
	r.callers.Wait()
	syncutil.Sleep(ctx, errandLimit) // the open sagas still need their worker or vendor
	return []result{
		{"completed and answered ÷ capacity", answered / capacity, "≥", w.share, false},
		{"undone ÷ ended", rejected / max(1, answered+rejected), "≤", 0.05, false},
		{"the light kind: refused ÷ offered", (after.Repeated - before.Repeated) / max(1, after.Offered-before.Offered), "≤", 0.005, false},
		{"the light kind: answered within 2 s ÷ answered", (after.Prompt - before.Prompt) / max(1, after.Answered-before.Answered), "≥", 0.99, false},
		{"15 s after the overload: answered ÷ offered", recovered / (capacity / 2), "≥", 0.9, false},
	}, nil
}
