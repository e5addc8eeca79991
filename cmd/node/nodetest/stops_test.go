package nodetest_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/suite"
	v1 "writ/proto/writ/testing/v1"
	"writ/test/helpers/virtual"
)

const purchase entity.Name[*v1.Told] = "purchase"

// market has sagas that each make one call to a vendor, which keeps books. An entity's text becomes the reply.
type market struct {
	*nodetest.Cluster
	t   *testing.T
	app worker.App

	mu    sync.Mutex
	books map[string][]worker.SinkCall // by id
}

// vendor is what a market's function does with the text of a request.
type vendor func(call worker.SinkCall, request string) (reply string, err error)

// sleeps is a vendor that works for the time that the request names.
func sleeps(_ worker.SinkCall, request string) (string, error) {
	work, err := time.ParseDuration(strings.TrimSpace(request))
	<-time.After(work)
	return "paid", err
}

// startMarket starts a cluster without workers. Ids that begin with "quick" use a sink of their own.
func startMarket(t *testing.T, nodes int, settings string, sell vendor) *market {
	t.Helper()
	m := &market{t: t, books: map[string][]worker.SinkCall{}}
	k := purchase.Kind()
	pay := entity.NewSink[*v1.Told, *v1.Told](purchase, "pay", `{"worker": {`+settings+`}}`)
	quick := entity.NewSink[*v1.Told, *v1.Told](purchase, "quick", `{"worker": {"unknown": "park"}}`)
	pay.ForSagas(k)
	quick.ForSagas(k)
	saga := entity.NewCommand[*v1.Told, *v1.Told](purchase).Saga(k, 0)
	paid := entity.NewStep[*v1.Told](saga, "paid")
	saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
		to := pay
		if strings.HasPrefix(c.ID(), "quick") {
			to = quick
		}
		return saga.Reply(state, to.Request(c.ID(), cmd).Harmless().Then(paid)), nil
	})
	paid.Handle(func(_ *entity.Context, state, reply *v1.Told) (*entity.Next, error) {
		state.Text = reply.GetText()
		return saga.Finish(state), nil
	})
	function := func(_ context.Context, call worker.SinkCall, request *v1.Told) (*v1.Told, error) {
		m.mu.Lock()
		m.books[call.ID] = append(m.books[call.ID], call)
		m.mu.Unlock()
		reply, err := sell(call, request.GetText())
		return &v1.Told{Text: reply}, err
	}
	m.app = worker.App{Name: "market", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{worker.Function(pay, function), worker.Function(quick, function)}}
	m.Cluster = startForWorkers(t, nodes)
	stop := m.startWorker("first")
	deployApp(t, m.Cluster, m.app)
	m.DefineSinks(`{"pay": {}, "quick": {}}`)
	<-time.After(10 * time.Second) // the leaderships are balanced
	stop()
	return m
}

// startWorker returns the function that stops the worker, and waits for its exit. By default, it knows three nodes.
func (m *market) startWorker(name string, urls ...string) (stop func()) {
	if urls == nil {
		urls = []string{"http://127.0.0.1:7401", "http://127.0.0.1:7402", "http://127.0.0.1:7403"}
	}
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := worker.Run(ctx, worker.Config{URLs: urls, Name: name, Logger: slog.New(slog.DiscardHandler)}, m.app); err != nil {
			m.t.Error(err)
		}
	})
	m.t.Cleanup(running.Wait)
	<-time.After(time.Second)
	return func() {
		cancel()
		running.Wait()
	}
}

// terminate does to a node what SIGTERM does.
func (m *market) terminate(name string) {
	m.Node(name).FinishSinkCalls(m.t.Context())
	ctx, cancel := context.WithTimeout(m.t.Context(), 8*time.Second)
	defer cancel()
	if err := m.Node(name).Stop(ctx); err != nil {
		m.t.Error(err)
	}
	m.Kill(name) // so that it can be restarted
}

func (m *market) buy(id, request string) {
	m.t.Helper()
	if _, err := m.Client().Submit(m.t.Context(), string(purchase), id, "k", &v1.Told{Text: request}, client.SubmitOptions{}); err != nil {
		m.t.Fatal(err)
	}
}

func (m *market) runs(id string) []worker.SinkCall {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.books[id])
}

func (m *market) want(id, reply string, runs int) {
	m.t.Helper()
	state, _, err := client.Get(m.t.Context(), m.Client(), purchase, id)
	if got := len(m.runs(id)); err != nil || state.GetText() != reply || got != runs {
		m.t.Errorf("purchase %s has the reply %q after %d runs, want %q after %d: %v", id, state.GetText(), got, reply, runs, err)
	}
}

// TestRandomStopsLoseNoCall stops nodes and workers in random order. SEED repeats one case.
func TestRandomStopsLoseNoCall(t *testing.T) {
	seeds := suite.Seeds(4)
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	} else if os.Getenv("WRIT_LONG") != "" {
		seeds = suite.InTurn(t, suite.Seeds(280))
	}
	for _, seed := range seeds {
		virtual.Run(t, fmt.Sprint("seed", seed), func(t *testing.T) { stopAtRandom(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func stopAtRandom(t *testing.T, r *rand.Rand) {
	t.Helper()
	const longest = 25 * time.Second
	upTo := func(most time.Duration) time.Duration { return time.Duration(r.Int64N(int64(most))) }
	nodes := []int{3, 3, 3, 4, 5}[r.IntN(5)]
	m := startMarket(t, nodes, []string{`"unknown": "park"`, `"key_window": "24h"`}[r.IntN(2)], sleeps)
	workers := map[string]func(){"w1": m.startWorker("w1"), "w2": m.startWorker("w2")}
	names := []string{"w1", "w2", "n1", "n2", "n3", "n4", "n5"}[:2+nodes]
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if r.IntN(2) == 0 {
		names = names[:1+r.IntN(len(names))]
	}
	apart := []time.Duration{time.Millisecond, time.Second, 10 * time.Second}[r.IntN(3)]
	t.Logf("%v stop up to %v apart, in a cluster of %d", names, apart, nodes)

	bought := 0
	var stopping sync.WaitGroup
	var stopped []string
	for i, name := range names {
		if i == 0 || apart >= time.Second && len(stopped) < 2 && len(workers) > 0 { // a quorum and a worker remain
			for range 8 {
				m.buy(fmt.Sprint(bought), upTo(longest).String()+strings.Repeat(" ", r.IntN(2)*20_000)) // a large call is not direct
				bought++
			}
			<-time.After(200 * time.Millisecond)
		}
		<-time.After(upTo(apart))
		if stop := workers[name]; stop != nil {
			delete(workers, name)
			stopping.Go(stop)
		} else {
			stopped = append(stopped, name)
			stopping.Go(func() { m.terminate(name) })
		}
	}
	stopping.Wait()
	m.Restart(stopped...)
	m.startWorker("w3")
	<-time.After(longest + 20*time.Second)
	for id := range bought {
		m.want(fmt.Sprint(id), "paid", 1)
	}
}

func TestARollingRestartBesideLongCallsDelaysNoOrder(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const films = 8
		m := startMarket(t, 3, `"unknown": "park", "timeout": "1h"`, sleeps)
		stopOld := m.startWorker("old")
		for i := range films {
			m.buy(fmt.Sprint(i), "2m")
		}
		<-time.After(time.Second)
		m.startWorker("new")
		go stopOld()
		for _, name := range []string{"n1", "n2", "n3"} {
			var stopping sync.WaitGroup
			stopping.Go(func() { m.terminate(name) })
			for i := range 8 {
				m.buy(fmt.Sprint("quick", name, i), "10ms")
			}
			<-time.After(5 * time.Second)
			for i := range 8 {
				m.want(fmt.Sprint("quick", name, i), "paid", 1)
			}
			stopping.Wait()
			m.Restart(name)
			<-time.After(3 * time.Second)
		}
		stopOld()
		<-time.After(time.Second)
		for i := range films {
			m.want(fmt.Sprint(i), "paid", 1)
		}
	})
}
