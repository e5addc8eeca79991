//go:build faults

package connectors_test

import (
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

// BenchmarkWebhooks compares deposits a second on three nodes without a sink, and signed
// webhooks a second. Their time includes the deposits that cause them, and the receiver.
func BenchmarkWebhooks(b *testing.B) {
	const accounts, events, window = 1000, 50_000, 1024
	var seen sync.Map
	var arrived atomic.Int64
	all := make(chan struct{}, 1)
	addr := serve(b, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if _, again := seen.LoadOrStore(r.Header.Get("Webhook-Id"), true); !again && arrived.Add(1)%events == 0 {
			all <- struct{}{}
		}
	})
	c := newCluster(b, "")
	deposits := func(n int) (began time.Time) {
		began = time.Now()
		stream := c.client.Stream(within(b), window)
		defer stream.Close()
		for i := range n {
			must(b, stream.Submit("account", fmt.Sprint(i%accounts), client.NewKey(), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"},
				client.SubmitOptions{}, func(_ *client.Outcome, err error) {
					if err != nil {
						b.Error(err)
					}
				}))
		}
		return began
	}
	deposits(2 * accounts) // activates them
	commands := events / time.Since(deposits(events)).Seconds()
	c.drain()
	c.subscribe(map[string]receiver{"hooks": {connector: "webhook", addr: addr, secret: signingSecret, settings: `{"url": "http://ADDR", "secret": "secret:webhook"}`}})
	for b.Loop() {
		deposits(events)
		select {
		case <-all:
		case <-within(b).Done():
			b.Fatalf("%d webhooks have arrived", arrived.Load())
		}
	}
	webhooks := float64(b.N*events) / b.Elapsed().Seconds()
	b.ReportMetric(commands, "commands/s")
	b.ReportMetric(webhooks, "webhooks/s")
	b.ReportMetric(webhooks/commands, "ratio")
}
