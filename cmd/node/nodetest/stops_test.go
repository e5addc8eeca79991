package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/syncutil"
	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const purchase entity.Name[*v1.Told] = "purchase"

// market has sagas that each make one call to a vendor, which keeps books. An entity's text becomes the reply.
type market struct {
	*secured.Cluster
	t   *testing.T
	app worker.App
	// dirs holds the data directory of each node.
	dirs sync.Map
	// stalls holds the time until which each proxy holds back what its target sends.
	stalls sync.Map
	// onStart runs in the worker whenever the handler of a purchase's start does.
	onStart func()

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

// startMarket starts a cluster without workers. The beginning of an id can change its purchase: "quick" uses a sink of
// its own, "crowd" shares one id of the sink, and "urgent" and "patient" have deadlines of 20 seconds and two hours.
func startMarket(t *testing.T, nodes int, settings string, sell vendor) *market {
	t.Helper()
	m := &market{t: t, books: map[string][]worker.SinkCall{}, onStart: func() {}}
	k := purchase.Kind()
	pay := entity.NewSink[*v1.Told, *v1.Told](purchase, "pay", `{"worker": {`+settings+`}}`)
	quick := entity.NewSink[*v1.Told, *v1.Told](purchase, "quick", `{"worker": {"unknown": "park"}}`)
	pay.ForSagas(k)
	quick.ForSagas(k)
	saga := entity.NewCommand[*v1.Told, *v1.Told](purchase).Saga(k, 0)
	paid := entity.NewStep[*v1.Told](saga, "paid")
	saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
		m.onStart()
		to, id := pay, c.ID()
		var deadline time.Duration
		switch strings.TrimRight(id, "0123456789") {
		case "quick":
			to = quick
		case "crowd":
			id = "crowd"
		case "urgent":
			deadline = 20 * time.Second
		case "patient":
			deadline = 2 * time.Hour
		}
		next := saga.Reply(state, to.Request(id, cmd).Harmless().Then(paid))
		if deadline > 0 {
			next = next.Deadline(deadline)
		}
		return next, nil
	})
	paid.Handle(func(_ *entity.Context, state, reply *v1.Told) (*entity.Next, error) {
		state.Text = reply.GetText()
		return saga.Finish(state), nil
	})
	function := func(_ context.Context, call worker.SinkCall, request *v1.Told) (*v1.Told, error) {
		m.mu.Lock()
		m.books[call.Source.ID] = append(m.books[call.Source.ID], call)
		m.mu.Unlock()
		reply, err := sell(call, request.GetText())
		return &v1.Told{Text: reply}, err
	}
	m.app = worker.App{Name: "market", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{worker.Function(pay, function), worker.Function(quick, function)}}
	m.Cluster = startForWorkers(t, nodes, func(cfg *node.Config) { m.dirs.Store(cfg.ID, cfg.Dir) })
	stop := m.startWorker("first")
	deployApp(t, m.Cluster, m.app)
	m.DefineSinks(`{"pay": {}, "quick": {}}`)
	<-time.After(10 * time.Second) // the leaderships are balanced
	stop()
	return m
}

// startWorker returns the function that stops the worker, and waits for its exit. By default, it knows three nodes.
func (m *market) startWorker(name string, addresses ...string) (stop func()) {
	if addresses == nil {
		addresses = []string{"127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"}
	}
	config := m.Credentials.Worker(addresses...)
	config.Name, config.Logger = name, slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	app := m.app
	running.Go(func() {
		if err := worker.Run(ctx, config, app); err != nil {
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

// restartSlowly starts a node that cannot open its replicas until finish is called, which waits until it is ready.
func (m *market) restartSlowly(name string) (finish func()) {
	dir, _ := m.dirs.Load(name)
	files, err := filepath.Glob(filepath.Join(dir.(string), "shards", "*"))
	aside := m.t.TempDir()
	for _, file := range files {
		err = errors.Join(err, os.Rename(file, filepath.Join(aside, filepath.Base(file))), os.Mkdir(file, 0o700))
	}
	var starting sync.WaitGroup
	starting.Go(func() { m.Restart(name) })
	return func() {
		for _, file := range files {
			err = errors.Join(err, os.Remove(file), os.Rename(filepath.Join(aside, filepath.Base(file)), file))
		}
		if err != nil {
			m.t.Error(err)
		}
		starting.Wait()
	}
}

func (m *market) buy(id, request string) {
	m.t.Helper()
	if _, err := m.Client().Submit(m.t.Context(), string(purchase), id, "k", &v1.Told{Text: request}, client.SubmitOptions{}); err != nil {
		m.t.Fatal(err)
	}
}

// tryBuy is like buy, but gives up after a second.
func (m *market) tryBuy(id, request string) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Second)
	defer cancel()
	_, err := m.Client().Submit(ctx, string(purchase), id, "k", &v1.Told{Text: request}, client.SubmitOptions{})
	return err
}

// keepBuying begins quick purchases until end is called, which returns those that were accepted.
func (m *market) keepBuying(interval time.Duration) (end func() []string) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var buying sync.WaitGroup
	var accepted []string
	buying.Go(func() {
		for n := 0; syncutil.Sleep(ctx, interval); n++ {
			buying.Go(func() {
				if id := fmt.Sprint("quick", n); m.tryBuy(id, "50ms") == nil {
					m.mu.Lock()
					defer m.mu.Unlock()
					accepted = append(accepted, id)
				}
			})
		}
	})
	return func() []string {
		cancel()
		buying.Wait()
		return accepted
	}
}

// beginSplit starts to split the first shard, and does not wait for it.
func (m *market) beginSplit() {
	args := m.Credentials.Args("cluster", "split", "0", "--addr", m.Addresses("n1").GRPC)
	var running sync.WaitGroup
	running.Go(func() {
		began := time.Now()
		status := cli.Run(m.t.Context(), args, io.Discard, io.Discard) // the stops may make it fail
		m.t.Logf("the split has exited with status %d after %v", status, time.Since(began))
	})
	m.t.Cleanup(running.Wait)
}

func (m *market) wantStatus(code string, listed bool) {
	m.t.Helper()
	if status := writ(m.t, m.Cluster, "cluster", "status", "--json"); strings.Contains(status, code) != listed {
		m.t.Errorf("want %s listed: %t, but the status is %s", code, listed, status)
	}
}

func (m *market) wantNoDoubt() {
	m.t.Helper()
	for _, sink := range []string{"pay", "quick"} {
		if listed := writ(m.t, m.Cluster, "sinks", "settle", sink, "--json"); strings.Contains(listed, "UNKNOWN") {
			m.t.Errorf("calls are in doubt: %s", listed)
		}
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

// TestRandomStopsLoseNoCall stops nodes and workers in random order, while calls keep arriving. Every fourth case
// does so during a split. SEED repeats one case.
func TestRandomStopsLoseNoCall(t *testing.T) {
	seeds := testutil.Seeds(4)
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	} else if os.Getenv("WRIT_LONG") != "" {
		seeds = testutil.InTurn(t, testutil.Seeds(280))
	}
	for _, seed := range seeds {
		virtual.Run(t, fmt.Sprint("seed", seed), func(t *testing.T) { stopAtRandom(t, rand.New(rand.NewPCG(seed, 0)), seed%4 == 0) })
	}
}

func stopAtRandom(t *testing.T, r *rand.Rand, splits bool) {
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

	endTraffic := m.keepBuying(400 * time.Millisecond)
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
		if splits && i == 0 {
			m.beginSplit()
			<-time.After(upTo(300 * time.Millisecond))
		}
		if stop := workers[name]; stop != nil {
			delete(workers, name)
			stopping.Go(stop)
		} else {
			stopped = append(stopped, name)
			stopping.Go(func() { m.terminate(name) })
		}
	}
	stopping.Wait()
	accepted := endTraffic()
	m.Restart(stopped...)
	m.startWorker("w3")
	<-time.After(longest + 20*time.Second)
	m.wantNoDoubt()
	for _, id := range accepted {
		m.want(id, "paid", 1)
	}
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

func TestNodesThatStopInTurnLeaveNoDoubt(t *testing.T) {
	for name, first := range map[string]func(*market, string){"stop": (*market).terminate, "crash": (*market).Kill} {
		virtual.Run(t, "after a "+name, func(t *testing.T) {
			m := startMarket(t, 3, parks, sleeps)
			m.startWorker("w1")
			first(m, "n3")
			endTraffic := m.keepBuying(100 * time.Millisecond)
			for _, name := range []string{"n2", "n1"} {
				<-time.After(3 * time.Second)
				began := time.Now()
				m.terminate(name)
				if took := time.Since(began); took > 10*time.Second {
					t.Errorf("the stop of %s took %v", name, took)
				}
			}
			accepted := endTraffic()
			m.Restart("n1", "n2", "n3")
			<-time.After(20 * time.Second)
			m.wantNoDoubt()
			for _, id := range accepted {
				m.want(id, "paid", 1)
			}
		})
	}
}

func TestTheHoldOfAStopEndsWhenAReplicaReturns(t *testing.T) {
	for _, returns := range []string{"n2", "n3"} {
		virtual.Run(t, returns, func(t *testing.T) {
			m := startMarket(t, 3, parks, sleeps)
			m.startWorker("w1")
			m.terminate("n3")
			m.terminate("n2")
			m.Restart(returns)
			<-time.After(5 * time.Second)
			for i := range 8 {
				if err := m.tryBuy(fmt.Sprint(i), "10ms"); err != nil {
					t.Error(err)
				}
			}
			<-time.After(time.Second)
			for i := range 8 {
				m.want(fmt.Sprint(i), "paid", 1)
			}
		})
	}
}

func TestAVoterThatIsStillStartingLeavesNoDoubt(t *testing.T) {
	for name, restart := range map[string]func(*market){
		"after the stop that takes the quorum": func(m *market) {
			m.terminate("n2")
			finish := m.restartSlowly("n3")
			<-time.After(5 * time.Second)
			finish()
		},
		"during that stop": func(m *market) {
			finish := m.restartSlowly("n3")
			<-time.After(2 * time.Second)
			var stopping sync.WaitGroup
			stopping.Go(func() { m.terminate("n2") })
			<-time.After(5 * time.Second)
			finish()
			stopping.Wait()
		},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			m := startMarket(t, 3, parks, sleeps)
			m.startWorker("w1")
			m.terminate("n3")
			endTraffic := m.keepBuying(100 * time.Millisecond)
			restart(m)
			accepted := endTraffic()
			<-time.After(20 * time.Second)
			m.wantNoDoubt()
			for _, id := range accepted {
				m.want(id, "paid", 1)
			}
		})
	}
}

func TestAStoppingShardRefusesOnlyUrgentNewSagas(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, sleeps)
		m.startWorker("w1")
		m.buy("long", "10s")
		var stopping sync.WaitGroup
		stopping.Go(func() { m.terminate("n1") })
		<-time.After(time.Second)
		if err := m.tryBuy("urgent", "1ms"); err == nil || !strings.Contains(err.Error(), "nodes are stopping") {
			t.Errorf("a new saga with a short deadline got %v", err)
		}
		m.buy("patient", "1ms")
		m.buy("endless", "1ms")
		if err := m.tryBuy("long", "10s"); err != nil {
			t.Errorf("the retry of a saga got %v", err)
		}
		writ(t, m.Cluster, "submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 5, "currency": "EUR"}`)
		stopping.Wait()
		m.Restart("n1")
		m.buy("urgent", "2ms") // a stored key would refuse this payload
		<-time.After(10 * time.Second)
		for _, id := range []string{"urgent", "patient", "endless"} {
			m.want(id, "paid", 1)
		}
	})
}

// startHTTPMarket starts three nodes whose purchases call a vendor by HTTP. Those whose ids begin with "urgent" have a
// deadline of five seconds.
func startHTTPMarket(t *testing.T) *market {
	t.Helper()
	kinds := func() []entity.Definer {
		k, pay := purchase.Kind(), entity.NewSink[*v1.Told, *v1.Told](purchase, "pay", "")
		pay.ForSagas(k)
		saga := entity.NewCommand[*v1.Told, *v1.Told](purchase).Saga(k, time.Hour)
		paid := entity.NewStep[*v1.Told](saga, "paid")
		saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
			next := saga.Reply(state, pay.Request(c.ID(), cmd).Harmless().Then(paid))
			if strings.HasPrefix(c.ID(), "urgent") {
				next = next.Deadline(5 * time.Second)
			}
			return next, nil
		})
		paid.Handle(func(_ *entity.Context, state, _ *v1.Told) (*entity.Next, error) {
			state.Text = "paid"
			return saga.Finish(state), nil
		})
		return []entity.Definer{k}
	}
	vendor := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "slowly") {
			<-time.After(20 * time.Second)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	t.Cleanup(vendor.Close)
	m := &market{Cluster: secured.Start(t, 3, kinds), t: t}
	m.DefineSinks(fmt.Sprintf(`{"pay": {"http": {"url": %q, "key_window": "24h"}}}`, vendor.URL))
	<-time.After(10 * time.Second) // the leaderships are balanced
	return m
}

func TestAShardThatALongCallKeepsUndoesNoNewSaga(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const each = 16 // enough to reach every shard
		m := startHTTPMarket(t)
		for i := range each {
			m.buy(fmt.Sprint("long", i), "slowly")
		}
		<-time.After(3 * time.Second)
		var running sync.WaitGroup
		running.Go(func() { m.terminate("n1") })
		<-time.After(time.Second)
		for i := range each {
			if err := m.tryBuy(fmt.Sprint("patient", i), ""); err != nil {
				t.Errorf("a saga that can wait got %v", err)
			}
			running.Go(func() {
				if _, err := m.Client().Submit(t.Context(), string(purchase), fmt.Sprint("urgent", i), "k", &v1.Told{}, client.SubmitOptions{}); err != nil {
					t.Error(err)
				}
			})
		}
		running.Wait()
		<-time.After(5 * time.Second)
		for i := range each {
			for _, sort := range []string{"long", "patient", "urgent"} {
				m.want(fmt.Sprint(sort, i), "paid", 0)
			}
		}
	})
}

func TestAWorkerNeedsNoNodeToStopAfterACommit(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, sleeps)
		stop := m.startWorker("w1", balancerAddress)
		cut := m.startBalancer()
		<-time.After(2 * time.Second)
		m.buy("a", "100ms")
		<-time.After(150 * time.Millisecond)
		cut()
		began := time.Now()
		stop()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the worker has waited for %v", took)
		}
		m.want("a", "paid", 1)
	})
}
