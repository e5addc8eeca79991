package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/worker"
	"writ/base/problem"
	"writ/base/socket"
	"writ/test/helpers/virtual"
)

const (
	balancerAddress = "127.0.0.1:7400" // on the virtual network

	parks   = `"unknown": "park", "timeout": "1h"`
	repeats = `"key_window": "24h", "timeout": "1h"`
)

// startBalancer forwards connections to the node n1 until stop is called.
func (m *market) startBalancer() (stop func()) {
	return m.startProxy(balancerAddress, "127.0.0.1:7401")
}

// startProxy forwards connections from an address to a target until stop is called.
func (m *market) startProxy(address, target string) (stop func()) {
	listener, err := socket.Listen(address)
	if err != nil {
		m.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(m.t.Context())
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	forward := func(to io.WriteCloser, from net.Conn) {
		context.AfterFunc(ctx, func() { _ = from.Close() })
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			if far, err := socket.Dial(ctx, target); err == nil {
				go forward(stallingConn{near, func() { m.awaitStall(address) }}, far)
				go forward(far, near)
			}
		}
	}()
	return stop
}

// stallingConn calls stall before each write.
type stallingConn struct {
	io.WriteCloser
	stall func()
}

func (c stallingConn) Write(b []byte) (int, error) {
	c.stall()
	return c.WriteCloser.Write(b)
}

// awaitStall waits while the proxy at an address holds back what its target sends.
func (m *market) awaitStall(address string) {
	if until, ok := m.stalls.Load(address); ok {
		<-time.After(time.Until(until.(time.Time)))
	}
}

// orphan begins the purchase "a" in a worker, and then cuts that worker off.
func (m *market) orphan() {
	stop := m.startBalancer()
	m.startWorker("absent", balancerAddress)
	m.buy("a", "")
	<-time.After(time.Second)
	stop()
}

func TestOrphans(t *testing.T) {
	rejection, notYet := worker.Reject("DECLINED", ""), worker.NotYet(time.Second, "BUSY", "")
	for name, c := range map[string]struct {
		settings string
		work     time.Duration // of the first attempt; its worker is absent for ten seconds
		err      error
		// rival adds a worker that can repeat the call. restart makes the node forget what the ledger does not hold.
		rival, restart bool
		reply          string
		runs, told     int
	}{
		"a running one is taken over":             {settings: repeats, work: 35 * time.Second, reply: "1", runs: 1},
		"a parked one is taken over":              {settings: parks, work: 35 * time.Second, reply: "1", runs: 1},
		"a success ends a parked call":            {settings: parks, work: 5 * time.Second, restart: true, reply: "1", runs: 1},
		"the only attempt's rejection counts":     {settings: repeats, work: 5 * time.Second, err: rejection, runs: 1},
		"the only attempt's NotYet counts":        {settings: parks, work: 5 * time.Second, err: notYet, reply: "2", runs: 2},
		"a success stops the repetition":          {settings: repeats, work: 5 * time.Second, rival: true, reply: "1", runs: 2, told: 2},
		"a repetition stops a running one":        {settings: repeats, work: 25 * time.Second, rival: true, reply: "2", runs: 2, told: 1},
		"a repeated one's rejection is worthless": {settings: repeats, work: 5 * time.Second, err: rejection, rival: true, restart: true, reply: "2", runs: 2},
		"a repeated one's NotYet is worthless":    {settings: repeats, work: 5 * time.Second, err: notYet, rival: true, reply: "2", runs: 2},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			told := make(chan int, 8)
			m := startMarket(t, 1, c.settings, func(call worker.SinkCall, _ string) (string, error) {
				work, err := c.work, c.err
				if call.Attempt > 1 {
					work, err = 25*time.Second, nil
				}
				select {
				case <-time.After(work):
					return fmt.Sprint(call.Attempt), err
				case <-call.Unwanted:
					told <- call.Attempt
					return "", errors.New("stopped")
				}
			})
			m.orphan()
			stopRival := func() {}
			if c.rival {
				stopRival = m.startWorker("rival")
			}
			<-time.After(10 * time.Second)
			if c.restart {
				m.Kill("n1")
				m.Restart("n1")
			}
			m.startBalancer()
			<-time.After(35 * time.Second)
			stopRival()
			m.want("a", c.reply, c.runs)
			told <- 0
			if got := <-told; got != c.told {
				t.Errorf("attempt %d was told that it is unwanted, want %d", got, c.told)
			}
			m.Audit()
		})
	}
}

func TestARepeatedOrphansRejectionLeavesTheDoubt(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, `"key_window": "1m", "timeout": "10s"`, func(call worker.SinkCall, _ string) (string, error) {
			if call.Attempt > 1 {
				return "", errors.New("the reply was lost")
			}
			<-time.After(3 * time.Second)
			return "", worker.Reject("DECLINED", "")
		})
		m.orphan()
		m.startWorker("rival")
		<-time.After(80 * time.Second)
		m.startBalancer()
		<-time.After(5 * time.Second)
		if listed := writ(t, m.Cluster, "sinks", "settle", "pay", "--json"); !strings.Contains(listed, `"UNKNOWN"`) {
			t.Errorf("the call is no longer unknown: %s", listed)
		}
	})
}

func TestAnOrphanThatContradictsAVerdictIsListed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, func(call worker.SinkCall, _ string) (string, error) { return sleeps(call, "3s") })
		m.orphan()
		<-time.After(5 * time.Second)
		writ(t, m.Cluster, "sinks", "settle", "pay", m.runs("a")[0].Key, "--failed")
		m.startBalancer()
		<-time.After(10 * time.Second)
		m.want("a", "", 1)
		if status := writ(t, m.Cluster, "cluster", "status", "--json"); !strings.Contains(status, problem.ReplyContradicts) {
			t.Errorf("the status is %s", status)
		}
	})
}

func TestAStoppingWorkerWaitsForANode(t *testing.T) {
	for _, absence := range []time.Duration{30 * time.Second, time.Minute} {
		virtual.Run(t, absence.String(), func(t *testing.T) {
			m := startMarket(t, 1, parks, sleeps)
			stop := m.startWorker("old")
			m.buy("a", "5s")
			<-time.After(time.Second)
			m.Kill("n1")
			began := time.Now()
			var stopping sync.WaitGroup
			stopping.Go(func() {
				stop()
				if took, want := time.Since(began), min(absence, 40*time.Second); took < want || took > want+8*time.Second {
					t.Errorf("the worker has left after %v, want %v", took, want)
				}
			})
			<-time.After(absence)
			m.Restart("n1")
			stopping.Wait()
			if absence < time.Minute {
				m.startWorker("new")
				<-time.After(10 * time.Second)
				m.want("a", "paid", 1)
			}
		})
	}
}

func TestCallsWaitForAWorkerWithRoom(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const jobs = 18
		var mu sync.Mutex
		running, most := 0, 0
		add := func(n int) int {
			mu.Lock()
			defer mu.Unlock()
			running += n
			most = max(most, running)
			return most
		}
		m := startMarket(t, 3, `"unknown": "park", "timeout": "6s"`, func(call worker.SinkCall, request string) (string, error) {
			if call.ID != "quick" {
				add(1)
				defer add(-1)
			}
			return sleeps(call, request)
		})
		m.app.Functions[0] = m.app.Functions[0].Limit(1)
		m.startWorker("w1")
		for i := range jobs {
			m.buy(fmt.Sprint(i), "5s")
		}
		<-time.After(40 * time.Second)
		m.buy("quick", "10ms")
		<-time.After(time.Second)
		m.want("quick", "paid", 1)
		if lanes := writ(t, m.Cluster, "lanes", "list", "--json"); add(0) != 1 || strings.Contains(lanes, "WORKER_FULL") {
			t.Errorf("%d jobs have run at once, and the lanes are %s", add(0), lanes)
		}
		if status := writ(t, m.Cluster, "cluster", "status", "--json"); strings.Contains(status, `"code"`) {
			t.Errorf("a normal wait is reported as a problem: %s", status)
		}
		m.startWorker("w2")
		<-time.After(28 * time.Second)
		for i := range jobs {
			m.want(fmt.Sprint(i), "paid", 1)
			for _, call := range m.runs(fmt.Sprint(i)) {
				if call.Attempt != 1 || call.InDoubt {
					t.Errorf("a call that has only waited is %+v", call)
				}
			}
		}
		if add(0) != 2 {
			t.Errorf("two workers have run %d jobs at once", add(0))
		}
	})
}

func TestAFullWorkerClearsNoDoubt(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const jobs = 12
		m := startMarket(t, 3, repeats, func(call worker.SinkCall, request string) (string, error) {
			if reply, err := sleeps(call, request); call.InDoubt {
				return reply, err
			}
			return "", errors.New("the reply was lost")
		})
		m.app.Functions[0] = m.app.Functions[0].Limit(1)
		m.startWorker("w1")
		for i := range jobs {
			m.buy(fmt.Sprint(i), "1s")
		}
		<-time.After(3 * jobs * time.Second)
		for i := range jobs {
			m.want(fmt.Sprint(i), "paid", 2)
		}
	})
}

func TestAReplyThatCannotBeEncodedParksItsCall(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, repeats, func(call worker.SinkCall, _ string) (string, error) {
			if call.Attempt%2 == 1 {
				return "", errors.New("another failure")
			}
			return "half a character: \xf0", nil
		})
		m.startWorker("w1")
		m.buy("a", "")
		<-time.After(30 * time.Second)
		if listed := writ(t, m.Cluster, "sinks", "settle", "pay", "--json"); !strings.Contains(listed, "cannot be encoded") {
			t.Errorf("the unknown calls are %s", listed)
		}
		writ(t, m.Cluster, "sinks", "settle", "pay", m.runs("a")[0].Key, "--happened", "--reply", `{"text": "paid"}`)
		<-time.After(time.Second)
		m.want("a", "paid", 4)
	})
}

func TestAnOrphanThatHasPaidTwiceIsListed(t *testing.T) {
	for name, c := range map[string]struct{ first, repetition string }{
		"after the repetition":   {"3s", "1s"},
		"beside the repetition":  {"3s", "12s"},
		"still running at first": {"18s", "1s"},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			m := startMarket(t, 1, parks, func(call worker.SinkCall, _ string) (string, error) {
				return sleeps(call, []string{c.first, c.repetition}[call.Attempt-1])
			})
			m.orphan()
			m.startWorker("rival")
			<-time.After(4 * time.Second)
			writ(t, m.Cluster, "sinks", "settle", "pay", m.runs("a")[0].Key, "--not-happened")
			<-time.After(4 * time.Second)
			m.wantStatus(problem.ReplyContradicts, false)
			m.startBalancer()
			<-time.After(20 * time.Second)
			m.want("a", "paid", 2)
			m.wantStatus(problem.ReplyContradicts, true)
		})
	}
}

func TestASlowRepetitionContradictsNoVerdict(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, `"unknown": "park", "timeout": "2s"`, hangsOnce("3s"))
		m.startWorker("w1")
		m.buy("a", "")
		<-time.After(5 * time.Second)
		writ(t, m.Cluster, "sinks", "settle", "pay", m.runs("a")[0].Key, "--not-happened")
		<-time.After(75 * time.Second)
		m.want("a", "paid", 2)
		m.wantStatus(problem.ReplyContradicts, false)
	})
}
