//go:build faults

package connectors_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"writ/actors/client"
	"writ/base/fault"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/chaos"
	"writ/test/servers"
)

var longEvents = flag.Int("events", 10_000, "events for each connector with WRIT_LONG=1")

// TestKilledLeaders sends every posting through every connector, while receivers misbehave
// and a leader gets SIGKILL at one boundary after the other. With WRIT_LONG=1 there are
// 10,000 events for each connector, and all boundaries on an event's way.
func TestKilledLeaders(t *testing.T) {
	t.Parallel()
	accounts, wave, loseEvery, leftOut := 8, 2, int64(7), "versitygw"
	points := []fault.Name{fault.BeforeCall, fault.AfterCall, fault.AfterSend}
	if os.Getenv("WRIT_LONG") != "" {
		accounts, loseEvery, leftOut = 100, 499, "s3"
		points = append(points, fault.BeforePropose, fault.BeforeAppend, fault.AfterAppend, fault.AfterCommit, fault.BeforeSend,
			fault.ConsumerAfterCommit, fault.BeforeFlush, fault.AfterFlush)
		wave = *longEvents/accounts/len(points) + 1
	}
	sinks, lost := map[string]receiver{}, map[string]*atomic.Int64{}
	for name, start := range receivers {
		var answers, losses atomic.Int64
		lost[name] = &losses
		switch name {
		case leftOut:
		case "http":
			sinks[name] = hostileProcessor(t, &losses)
		default:
			sinks[name] = start(t, func() answerFault {
				if answers.Add(1)%loseEvery != 2 {
					return answered
				}
				losses.Add(1)
				return broken
			})
		}
	}
	// A backend dies now and then, when it has written the mark and not yet the effect.
	sinks["postgres"].db.Query(t, "alter table effects add check (case n % 2000 when 5 then pg_terminate_backend(pg_backend_pid()) end)")
	c := newCluster(t, "faults")
	c.subscribe(sinks)

	sent := 0 // to each account
	deposit := func(n int) {
		var clients sync.WaitGroup
		for account := range accounts {
			clients.Go(func() { c.deposit(fmt.Sprint("a", account), sent+1, sent+n) })
		}
		clients.Wait()
		sent += n
	}
	for _, point := range points {
		deposit(wave - 1)
		c.killAt(point, func() { deposit(1) })
	}
	c.drain()

	var audit struct {
		Sinks []struct {
			Sink          string
			Taken, Marked int
		}
	}
	must(t, json.Unmarshal(c.writ("audit", "--json"), &audit))
	equal(t, "sinks in the audit", len(audit.Sinks), len(sinks))
	for _, s := range audit.Sinks {
		equal(t, s.Sink+": taken and marked", []int{s.Taken, s.Marked}, []int{accounts * sent, accounts * sent})
		equal(t, s.Sink+" has misbehaved", lost[s.Sink].Load() > 0, true)
		t.Logf("%-9s %d events, %d answers lost, %d duplicates", s.Sink, s.Taken, lost[s.Sink].Load(), sinks[s.Sink].verify(t, accounts, sent))
	}
	forgottenKey(t, c)
}

// deposit pays the amounts from first to last into an account, in this order.
func (c *cluster) deposit(account string, first, last int) {
	for amount := first; amount <= last; amount++ {
		command := &accountv1.Deposit{AmountMinor: int64(amount), Currency: "EUR", Reference: account}
		if _, err := c.client.Submit(c.tb.Context(), "account", account, fmt.Sprint(amount), command, client.SubmitOptions{}); err != nil {
			c.tb.Error(err)
			return
		}
	}
}

// killAt makes load until the leader of the most shards has died at a point, and starts it again.
func (c *cluster) killAt(point fault.Name, load func()) {
	links, err := chaos.Dial(c)
	must(c.tb, err)
	defer func() { _ = links.Close() }()
	leaders, err := links.Leaders(within(c.tb), c.Nodes())
	must(c.tb, err)
	victim, led := "", map[string]int{}
	for _, node := range leaders {
		led[node]++
		if led[node] > led[victim] {
			victim = node
		}
	}
	armed := chaos.Arm(c, victim, string(point), string(fault.Crash), 0) // it may die before it answers
	c.until(within(c.tb), func() string {
		load()
		if c.Running(victim) {
			return fmt.Sprintf("%s has not reached %s (%v)", victim, point, armed)
		}
		return ""
	})
	if !strings.Contains(c.Since(victim), fmt.Sprintf("fault point %s: %s", point, fault.Crash)) {
		c.tb.Fatalf("%s has died of something else", victim)
	}
	c.tb.Logf("%s killed at %s", victim, point)
	must(c.tb, c.Start(victim))
	must(c.tb, chaos.AwaitReady(within(c.tb), c, c.Nodes()...))
}

// hostileProcessor fails the first request of every key, which is every second request.
func hostileProcessor(t *testing.T, failures *atomic.Int64) receiver {
	t.Helper()
	var j journal
	var seen sync.Map
	charge := j.charge(t)
	addr := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if _, again := seen.LoadOrStore(r.Header.Get("Idempotency-Key"), true); again {
			charge(w, r)
			return
		}
		n := failures.Add(1)
		if n%5000 == 9 {
			w.Header().Set("Retry-After", "1")
		}
		if n%100 == 9 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		charge(httptest.NewRecorder(), r)
		switch {
		case n%1000 == 1:
			<-r.Context().Done()
		case n%10 == 5:
			w.WriteHeader(http.StatusInternalServerError)
		default:
			panic(http.ErrAbortHandler)
		}
	})
	return receiver{
		connector: "http", addr: addr, settings: `{"timeout": "3s",` + processorSettings[1:],
		secret: servers.Password, once: true, effects: j.effects,
	}
}

// forgottenKey has a processor charge, answer nothing while it knows the key, and forget it.
func forgottenKey(t *testing.T, c *cluster) {
	t.Helper()
	var forgotten atomic.Bool
	var charges atomic.Int64
	addr := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if !forgotten.Load() {
			charges.Store(1)
			panic(http.ErrAbortHandler)
		}
		charges.Add(1)
	})
	c.subscribe(map[string]receiver{"forgetful": {connector: "http", addr: addr, secret: servers.Password, settings: `{"url": "http://ADDR", "key_window": "3s"}`}})
	c.deposit("late", 1, 2)
	var id string
	c.until(within(t), func() string {
		id = string(uuid.Find(c.writ("sinks", "settle", "forgetful", "--json")))
		if id == "" {
			return "no call is listed as unknown"
		}
		return ""
	})
	forgotten.Store(true)
	c.writ("sinks", "settle", "forgetful", id, []string{"--not-happened", "--happened"}[charges.Load()])
	c.drain()
	equal(t, "charges for two events", charges.Load(), 2)
}

var uuid = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
