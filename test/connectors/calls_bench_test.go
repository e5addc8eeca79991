//go:build faults

package connectors_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/chaos"
)

// depositToEach makes one deposit to each of the accounts PREFIX+first to PREFIX+(last-1), with its id as the reference.
func (c *cluster) depositToEach(prefix string, first, last int) {
	stream := c.client.Stream(within(c.tb), 128)
	defer stream.Close()
	for i := first; i < last; i++ {
		id := fmt.Sprint(prefix, i)
		must(c.tb, stream.Submit("account", id, client.NewKey(), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR", Reference: id},
			client.SubmitOptions{}, func(_ *client.Outcome, err error) {
				if err != nil {
					c.tb.Error(err)
				}
			}))
	}
}

// vendor is the receiver of the sink "vendor". It notes when each account's posting first arrives.
type vendor struct {
	arrived          sync.Map
	repeats, running atomic.Int64
}

func newVendor(c *cluster, definition string, respond func(account string) int) *vendor {
	v := &vendor{}
	addr := serve(c.tb, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, account, found := strings.Cut(string(body), `"reference":"`)
		if !found {
			return // a node checks the connection
		}
		account, _, _ = strings.Cut(account, `"`)
		if _, again := v.arrived.LoadOrStore(account, time.Now()); again {
			v.repeats.Add(1)
		}
		v.running.Add(1)
		defer v.running.Add(-1)
		w.WriteHeader(respond(account))
	})
	file := filepath.Join(c.tb.TempDir(), "sinks.json")
	text := `{"vendor": {"subscribe": {"account": ["writ.account.v1.Posted"]}, ` + strings.Replace(definition, "URL", "http://"+addr, 1) + `}}`
	must(c.tb, os.WriteFile(file, []byte(text), 0o600))
	c.writ("sinks", "set", "-f", file)
	return v
}

func (c *cluster) await(what string, condition func() bool) {
	c.tb.Helper()
	c.until(within(c.tb), func() string {
		if condition() {
			return ""
		}
		return "gave up waiting until " + what
	})
}

// BenchmarkHandovers counts the calls that each operation parks. It begins with 1,000 queued calls of two seconds,
// which cannot be repeated. SIGKILL is the control: it parks the calls that hold a slot on its node.
func BenchmarkHandovers(b *testing.B) {
	const queued, slots = 1000, 64
	c := newCluster(b, "")
	v := newVendor(c, fmt.Sprintf(`"concurrency": %d, "http": {"url": "URL", "unknown": "park"}`, 3*slots), func(string) int {
		<-time.After(2 * time.Second)
		return http.StatusOK
	})
	start := func(node string) {
		must(b, c.Start(node))
		must(b, chaos.AwaitReady(within(b), c, c.Nodes()...))
	}
	emitted, before := 0, 0
	measure := func(name string, limit int, operate func()) {
		c.writ("sinks", "pause", "vendor")
		c.depositToEach("a", emitted, emitted+queued)
		emitted += queued
		c.writ("sinks", "resume", "vendor")
		c.await("the calls run", func() bool { return v.running.Load() > 2*slots })
		operate()
		c.await("all calls have ended or parked", func() bool {
			return v.running.Load() == 0 && len(c.writ("sinks", "give-up", "vendor", "--json")) == 0
		})
		parked := bytes.Count(c.writ("sinks", "settle", "vendor", "--json"), []byte("\n")) - before
		before += parked
		b.ReportMetric(float64(parked), "parked-by-"+name)
		if parked > limit || v.repeats.Load() > 0 {
			b.Errorf("%s has parked %d calls, and %d were repeated", name, parked, v.repeats.Load())
		}
	}
	for b.Loop() {
		for _, node := range c.Nodes() {
			measure("restart-"+node, 0, func() {
				_, _, err := c.Stop(within(b), node)
				must(b, err)
				start(node)
			})
		}
		measure("drain", 0, func() { c.writ("cluster", "drain", "n1"); c.writ("cluster", "drain", "--undo", "n1") })
		measure("split", 0, func() { c.writ("cluster", "split", fmt.Sprint(emitted/(6*queued))) })
		measure("SIGKILL", slots, func() { must(b, c.Kill("n2")); start("n2") })
	}
}

// BenchmarkFailingLanes measures the time from a command until its webhook arrives, beside lanes whose webhooks have
// each failed before and keep failing. The control has no such lanes.
func BenchmarkFailingLanes(b *testing.B) {
	for _, lanes := range []int{0, 3000, 100_000} {
		b.Run(fmt.Sprint(lanes), func(b *testing.B) {
			c := newCluster(b, "")
			v := newVendor(c, `"webhook": {"url": "URL"}`, func(account string) int {
				if strings.HasPrefix(account, "bad") {
					return http.StatusInternalServerError
				}
				return http.StatusOK
			})
			// Healthy events keep the receiver from counting as down, so that every lane gets its first attempt.
			const step, samples = 500, 200
			good := 0
			keepAlive := func() { c.depositToEach("good", good, good+10); good += 10 }
			for bad := 0; bad < lanes; bad += step {
				keepAlive()
				c.depositToEach("bad", bad, bad+step)
				for i := bad; i < bad+step; i++ {
					c.await("all lanes have failed", func() bool {
						_, failed := v.arrived.Load(fmt.Sprint("bad", i))
						if !failed {
							keepAlive()
						}
						return failed
					})
				}
			}
			<-time.After(20 * time.Second) // long enough for the receiver to count as down
			sent, repeats := map[string]time.Time{}, v.repeats.Load()
			for b.Loop() {
				for range samples {
					sent[fmt.Sprint("good", good)] = <-time.After(100 * time.Millisecond)
					c.depositToEach("good", good, good+1)
					good++
				}
			}
			b.ReportMetric(float64(v.repeats.Load()-repeats)/b.Elapsed().Seconds(), "retries/s")
			var delays []float64
			for account, at := range sent {
				c.await(account+" has arrived", func() bool { _, ok := v.arrived.Load(account); return ok })
				arrived, _ := v.arrived.Load(account)
				delays = append(delays, 1000*arrived.(time.Time).Sub(at).Seconds())
			}
			slices.Sort(delays)
			b.ReportMetric(delays[len(delays)/2], "p50-ms")
			b.ReportMetric(delays[len(delays)*99/100], "p99-ms")
		})
	}
}
