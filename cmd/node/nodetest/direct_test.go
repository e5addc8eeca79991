package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/problem"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const parksSoon = `"unknown": "park", "timeout": "5s"`

func threeNodes() []string { return []string{"n1", "n2", "n3"} }

// obeys is like sleeps, but stops when its call is unwanted. It returns the given error at the end of its work.
func obeys(result error) vendor {
	return func(call worker.SinkCall, request string) (string, error) {
		work, _ := time.ParseDuration(request) // the tests name valid times
		select {
		case <-time.After(work):
			return "paid", result
		case <-call.Unwanted:
			return "", errors.New("stopped")
		}
	}
}

// remoteCall is a purchase whose saga and ledger have different leaders.
type remoteCall struct {
	*market
	id, sagaNode, ledgerNode string
	cut                      map[string]func() // disconnects the worker from a node
}

// startRemoteCall starts three nodes, and a worker that reaches each of them through a proxy. Only n1 is never the
// saga's or the ledger's node, so that subcommands can use it.
func startRemoteCall(t *testing.T, prefix, settings string, sell vendor) *remoteCall {
	t.Helper()
	c := &remoteCall{market: startMarket(t, 3, settings, sell), sagaNode: "n2", ledgerNode: "n3", cut: map[string]func(){}}
	var proxies []string
	for _, name := range threeNodes() {
		proxies = append(proxies, c.connect(name))
	}
	c.startWorker("w1", proxies...)
	<-time.After(5 * time.Second) // the worker has told all nodes that it keeps its calls
	for n := 0; c.id == ""; n++ {
		id := fmt.Sprint(prefix, n)
		if c.Leader(entity.To(string(purchase), id)) == c.sagaNode && c.Leader(entity.To("pay", id)) == c.ledgerNode {
			c.id = id
		}
	}
	return c
}

func proxyOf(node string) string { return "127.0.0.1:750" + node[1:] }

// connect starts the proxy of a node, and returns its address.
func (c *remoteCall) connect(name string) string {
	address := proxyOf(name)
	c.cut[name] = c.startProxy(address, "127.0.0.1:740"+name[1:])
	return address
}

// lanes pauses or resumes the saga's lanes.
func (c *remoteCall) lanes(action string) {
	writ(c.t, c.Cluster, "lanes", action, "--tenant", c.Credentials.Tenant(), "--entity", "purchase/"+c.id, "--yes")
}

// total adds up a metric of all nodes.
func (m *market) total(pattern string) (sum float64) {
	m.t.Helper()
	caller := m.Credentials.HTTP(secured.Operate)
	defer caller.CloseIdleConnections()
	for _, name := range threeNodes() {
		text, err := fetch(m.t.Context(), caller, "GET", m.Credentials.URL(m.Addresses(name).HTTP)+"/metrics", "", "")
		if err != nil {
			m.t.Fatal(err)
		}
		sum += sumOf(text, pattern)
	}
	return sum
}

func (m *market) wantTotal(pattern string, want float64) {
	m.t.Helper()
	if got := m.total(pattern); got != want {
		m.t.Errorf("%s is %v, want %v", pattern, got, want)
	}
}

func TestASlowDirectCallStaysOnItsNode(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRemoteCall(t, "a", parks, obeys(nil))
		c.buy(c.id, "2m")
		<-time.After(121 * time.Second)
		c.want(c.id, "paid", 1)
		c.wantTotal("writ_direct_calls_total", 1)
		if lanes := c.Audit(); lanes.Applied != 1 { // through the ledger, the answer would be a second event
			t.Errorf("%d events were applied", lanes.Applied)
		}
	})
}

func TestALateReplyEndsADirectCall(t *testing.T) {
	// Each disturbance returns the function that ends it.
	restart := func(c *remoteCall, name string) func() { return func() { c.Restart(name) } }
	for name, disturb := range map[string]func(*remoteCall) func(){
		"the lane is paused": func(c *remoteCall) func() {
			c.lanes("pause")
			return func() { c.lanes("resume") }
		},
		"the sink is paused": func(c *remoteCall) func() {
			writ(c.t, c.Cluster, "sinks", "pause", "pay")
			return func() {}
		},
		"the worker loses the ledger's node": func(c *remoteCall) func() {
			c.cut[c.ledgerNode]()
			return func() { c.connect(c.ledgerNode) }
		},
		"the worker loses the saga's node": func(c *remoteCall) func() {
			c.cut[c.sagaNode]()
			return func() { c.connect(c.sagaNode) }
		},
		"the saga's node is killed": func(c *remoteCall) func() {
			c.Kill(c.sagaNode)
			return restart(c, c.sagaNode)
		},
		"the ledger's node is killed": func(c *remoteCall) func() {
			c.Kill(c.ledgerNode)
			return restart(c, c.ledgerNode)
		},
		"the saga's node stops": func(c *remoteCall) func() {
			c.terminate(c.sagaNode)
			return restart(c, c.sagaNode)
		},
		"all shards split": func(c *remoteCall) func() {
			writ(c.t, c.Cluster, "cluster", "split", "--to", "8")
			return func() {}
		},
	} {
		for _, work := range []time.Duration{30 * time.Second, 100 * time.Second} { // it ends during the disturbance, or after it
			virtual.Run(t, fmt.Sprint(name, ", ", work), func(t *testing.T) {
				c := startRemoteCall(t, "a", `"unknown": "park", "timeout": "20s"`, sleeps)
				began := time.Now()
				c.buy(c.id, work.String())
				<-time.After(time.Second)
				c.wantTotal("writ_direct_calls_total", 1)
				end := disturb(c)
				<-time.After(70*time.Second - time.Since(began))
				end()
				<-time.After(50 * time.Second)
				c.want(c.id, "paid", 1)
				c.wantTotal("writ_sink_open_calls", 0)
				c.Audit()
			})
		}
	}
}

func TestAnOverdueDirectCallStaysWantedWithoutItsLedger(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRemoteCall(t, "a", parksSoon, obeys(nil))
		c.buy(c.id, "2m")
		<-time.After(time.Second)
		c.cut[c.ledgerNode]()
		<-time.After(90 * time.Second)
		c.connect(c.ledgerNode)
		<-time.After(40 * time.Second)
		c.want(c.id, "paid", 1)
	})
}

func TestALateReplyOutlivesTheLeaderThatGotIt(t *testing.T) {
	for name, depose := range map[string]func(*remoteCall){
		"killed":  func(c *remoteCall) { c.Kill(c.ledgerNode) },
		"stopped": func(c *remoteCall) { c.terminate(c.ledgerNode) },
	} {
		virtual.Run(t, name, func(t *testing.T) {
			c := startRemoteCall(t, "a", `"key_window": "24h", "timeout": "5s"`, sleeps)
			c.buy(c.id, "30s")
			<-time.After(20 * time.Second)
			c.lanes("pause") // the reply cannot be committed
			<-time.After(20 * time.Second)
			depose(c)
			<-time.After(10 * time.Second)
			c.Restart(c.ledgerNode)
			c.lanes("resume")
			<-time.After(time.Minute)
			c.want(c.id, "paid", 1)
		})
	}
}

func TestAnOverdueDirectCallCountsOnce(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRemoteCall(t, "a", parksSoon, obeys(worker.Reject("DECLINED", "")))
		c.buy(c.id, "1m")
		<-time.After(40 * time.Second)
		c.wantStatus(problem.CallsUnknown, true)
		c.wantTotal("writ_sink_open_calls", 1)
		c.wantTotal("writ_sink_calls_total", 1)
		c.wantTotal("writ_sink_call_seconds_count", 1)
		<-time.After(25 * time.Second)
		c.wantNoDoubt() // the late rejection has ended it
		c.want(c.id, "", 1)
		c.wantTotal("writ_sink_open_calls", 0)
	})
}

func TestADeadlineStopsAnOverdueDirectCall(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRemoteCall(t, "urgent", parksSoon, obeys(nil))
		c.buy(c.id, "1h")
		<-time.After(19 * time.Second)
		c.wantTotal("writ_sink_open_calls", 1)
		<-time.After(5 * time.Second)
		c.wantTotal("writ_sink_open_calls", 0)
		c.wantNoDoubt()
		c.Audit()
	})
}

func TestTheLedgersNodeTakesOverACallWhoseWorkerLosesItsNode(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRemoteCall(t, "a", repeats, obeys(nil))
		c.buy(c.id, "1m")
		<-time.After(time.Second)
		c.cut[c.sagaNode]()
		<-time.After(50 * time.Second)
		c.connect(c.sagaNode)
		<-time.After(20 * time.Second)
		c.want(c.id, "paid", 1)
	})
}

func TestTheRetryOfADirectCallTriesAnotherWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 3, repeats, sleeps)
		m.startWorker("healthy")
		var mu sync.Mutex
		failures := map[string]int{}
		pay := entity.NewSink[*v1.Told, *v1.Told](purchase, "pay", `{"worker": {`+repeats+`}}`)
		m.app.Functions = []worker.SinkFunction{m.app.Functions[1], worker.Function(pay, func(_ context.Context, call worker.SinkCall, _ *v1.Told) (*v1.Told, error) {
			mu.Lock()
			defer mu.Unlock()
			failures[call.Source.ID]++
			return nil, errors.New("broken")
		})}
		m.startWorker("broken")
		<-time.After(5 * time.Second)
		for n := range 30 {
			id := fmt.Sprint("a", n)
			m.buy(id, "0s")
			<-time.After(5 * time.Second)
			m.want(id, "paid", 1)
		}
		mu.Lock()
		defer mu.Unlock()
		if counts := slices.Collect(maps.Values(failures)); len(counts) < 5 || slices.Max(counts) > 1 {
			t.Errorf("the broken worker had these attempts: %v", failures)
		}
	})
}

// More calls time out than their ledger can record, and its leader changes before they reply.
func TestACrowdOfOverdueDirectCallsEnds(t *testing.T) {
	for _, moves := range []bool{false, true} {
		virtual.Run(t, fmt.Sprint("moves=", moves), func(t *testing.T) {
			const crowd = 500
			m := startMarket(t, 3, parksSoon, sleeps)
			m.startWorker("w1")
			<-time.After(5 * time.Second)
			var buying sync.WaitGroup
			for n := range crowd {
				buying.Go(func() { m.buy(fmt.Sprint("crowd", n), "90s") })
			}
			buying.Wait()
			<-time.After(40 * time.Second)
			running := m.total("writ_sink_open_calls")
			if running < 450 || running > crowd { // a node without a free slot leaves a few to wait for the ledger
				t.Errorf("%v slots are in use", running)
			}
			m.wantTotal("writ_sink_calls_total", running)
			if moves {
				writ(t, m.Cluster, "cluster", "drain", m.Leader(entity.To("pay", "crowd")))
			}
			<-time.After(3 * time.Minute)
			for n := range crowd {
				m.want(fmt.Sprint("crowd", n), "paid", 1)
			}
			m.wantTotal("writ_sink_open_calls", 0)
			m.Audit()
		})
	}
}

func TestHungDirectCallsDoNotFloodTheirWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 3, parksSoon, func(worker.SinkCall, string) (string, error) {
			<-t.Context().Done()
			return "", errors.New("stopped")
		})
		m.startWorker("w1")
		for round := range 6 {
			<-time.After(10 * time.Second)
			var buying sync.WaitGroup
			for n := range 150 {
				buying.Go(func() { m.buy(fmt.Sprint("crowd", 150*round+n), "") })
			}
			buying.Wait()
		}
		if direct := m.total("writ_direct_calls_total"); direct > 600 {
			t.Errorf("%v hung calls were begun directly", direct)
		}
	})
}

var inShard = regexp.MustCompile(`is in shard (\d+)`)

func (m *market) shardOf(kind, id string) string {
	return inShard.FindStringSubmatch(writ(m.t, m.Cluster, "explain", "--tenant", m.Credentials.Tenant(), "--entity", kind+"/"+id))[1]
}

// moveLedger gives a node the shard of a sink's id.
func (m *market) moveLedger(id, node string) {
	writ(m.t, m.Cluster, "cluster", "move", m.shardOf("pay", id), "--to", node, "--wait", "30s")
}

func TestALateSuccessFollowsItsLedger(t *testing.T) {
	// The call times out after 10 seconds, and its function returns after 20.
	for name, c := range map[string]struct {
		movesAfter time.Duration
		paused     bool
	}{
		"before the timeout": {time.Second, false},
		"after the timeout":  {13 * time.Second, false},
		"after the reply":    {2 * time.Minute, true},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			r := startRemoteCall(t, "a", `"unknown": "park", "timeout": "10s"`, sleeps)
			r.DefineSinks(`{"pay": {"concurrency": 3}}`)
			r.moveLedger(r.id, r.sagaNode)
			began := time.Now()
			r.buy(r.id, "20s")
			<-time.After(time.Second)
			r.wantTotal("writ_direct_calls_total", 1)
			if c.paused {
				r.lanes("pause")
			}
			<-time.After(c.movesAfter - time.Since(began))
			r.moveLedger(r.id, r.ledgerNode)
			if c.paused {
				r.lanes("resume")
			} else {
				<-time.After(19*time.Second - time.Since(began))
				r.wantTotal("writ_sink_open_calls", 1) // the overdue function has kept its slot
			}
			<-time.After(6 * time.Second)
			r.want(r.id, "paid", 1)
			r.wantTotal("writ_sink_open_calls", 0)
			r.Audit()
		})
	}
}

// The connection from the saga's node to the worker stalls just before the call, and for longer than its timeout.
func TestATakeoverDoesNotOvertakeItsCall(t *testing.T) {
	const stall = 4 * time.Second
	for _, settings := range []string{`"key_window": "24h"`, `"unknown": "park"`} {
		for _, killed := range []bool{false, true} {
			virtual.Run(t, fmt.Sprint(settings, ", killed=", killed), func(t *testing.T) {
				c := startRemoteCall(t, "a", settings+`, "timeout": "3s"`, sleeps)
				// An earlier stall would hold back the saga's start, and end before the call.
				c.onStart = func() { c.stalls.Store(proxyOf(c.sagaNode), time.Now().Add(stall)) }
				c.buy(c.id, "2s")
				<-time.After(time.Second)
				c.wantTotal("writ_direct_calls_total", 1)
				c.want(c.id, "", 0)
				if killed {
					c.Kill(c.sagaNode)
				}
				<-time.After(25 * time.Second)
				c.want(c.id, "paid", 1)
				if runs := c.runs(c.id); !killed && runs[0].Attempt != 1 {
					t.Errorf("attempt %d has run", runs[0].Attempt)
				}
			})
		}
	}
}

// All sagas call one id, so two nodes see only the failures of their direct attempts.
func TestASinkRecoversOnEveryNode(t *testing.T) {
	for _, moves := range []bool{false, true} {
		virtual.Run(t, fmt.Sprint("moves=", moves), func(t *testing.T) {
			var recovered atomic.Bool
			m := startMarket(t, 3, repeats, func(worker.SinkCall, string) (string, error) {
				if !recovered.Load() {
					return "", errors.New("the vendor has hung up")
				}
				return "paid", nil
			})
			m.startWorker("w1")
			<-time.After(5 * time.Second)
			bought := 0
			buy := func(n int) (direct float64) {
				before := m.total("writ_direct_calls_total")
				for range n {
					m.buy(fmt.Sprint("crowd", bought), "")
					bought++
					<-time.After(50 * time.Millisecond)
				}
				return m.total("writ_direct_calls_total") - before
			}
			unready := func() int { return strings.Count(writ(t, m.Cluster, "sinks", "list"), "pay is not ready") }

			buy(200)
			if direct := buy(40); direct > 0 || unready() == 0 {
				t.Errorf("while the vendor is down, %v calls are direct, and the sink is not ready on %d nodes", direct, unready())
			}
			if moves {
				m.moveLedger("crowd", map[bool]string{false: "n1", true: "n2"}[m.Leader(entity.To("pay", "crowd")) == "n1"])
			}
			recovered.Store(true)
			m.Quiesce()
			<-time.After(8 * time.Second)
			if unready() > 0 {
				t.Error(writ(t, m.Cluster, "sinks", "list"))
			}
			if direct := buy(30); direct < 27 { // each node may first need one answer
				t.Errorf("only %v of 30 calls after the outage are direct", direct)
			}
		})
	}
}

func TestAVendorsKeyLeadsToItsSaga(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 3, parksSoon, sleeps)
		m.startWorker("w1")
		calls := map[string]string{"paid": "0s", "large": "0s" + strings.Repeat(" ", 20_000), "running": "4s", "parked": "no time"}
		for id, request := range calls {
			m.buy(id, request)
		}
		<-time.After(2 * time.Second)
		for id := range calls {
			key := m.runs(id)[0].Key
			listed, shown := writ(t, m.Cluster, "sagas", "list", "--external-id", key), writ(t, m.Cluster, "sagas", "show", "--external-id", key)
			if strings.Count(listed, "purchase/") != 1 || !strings.Contains(listed, "purchase/"+id) || !strings.Contains(shown, "External id: "+key) {
				t.Errorf("the key of %s leads to\n%s%s", id, listed, shown)
			}
		}
	})
}
