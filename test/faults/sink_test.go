//go:build faults

package faults_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/sharding"
	"writ/test/faults"
	"writ/test/helpers/secured"
)

// processor counts requests, and charges once for each key.
type processor struct {
	mu       sync.Mutex
	keys     map[string]bool
	requests int
}

func (p *processor) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	p.keys[r.Header.Get("Idempotency-Key")] = true
}

func (p *processor) counts() (requests, charges int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests, len(p.keys)
}

// await repeats a command line until it prints one of the texts. It must succeed each time.
func (w *town) await(line string, texts ...string) string {
	w.t.Helper()
	ctx, cancel := w.within()
	defer cancel()
	for {
		res, err := w.cli.Run(ctx, append(strings.Fields(line), "--addr", w.addrs())...)
		if err != nil || res.Code != 0 {
			w.t.Fatalf("%s, which should print %q: %v\n%s%s", line, texts, err, res.Stdout, res.Stderr)
		}
		for _, text := range texts {
			if strings.Contains(string(res.Stdout), text) {
				return string(res.Stdout)
			}
		}
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
			w.t.Fatalf("%s never printed %q:\n%s", line, texts, res.Stdout)
		}
	}
}

// A sink's leader is killed just before a call and just after it. A receiver that knows keys
// charges once for each event. One that knows none gets no event twice: an operator says what
// came of the call.
func TestPointsAroundCalls(t *testing.T) {
	t.Parallel()
	p := &processor{keys: map[string]bool{}}
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	w := newTown(t)
	define := func(setting string) {
		file := filepath.Join(t.TempDir(), "sinks.json")
		text := fmt.Sprintf(`{"pay": {"subscribe": {"account": ["*"]}, "http": {"url": %q, %s}}}`, server.URL, setting)
		if err := os.WriteFile(file, []byte(w.credentials.Sinks(t, text)), 0o600); err != nil {
			t.Fatal(err)
		}
		w.await("sinks set --yes -f "+file, "pay is")
	}
	payer := "a" // its shard is that of its sink's entity
	for shardOf(payer) != sharding.Locate(shards, entity.Ref{Tenant: secured.Tenant, Kind: "pay", ID: payer}) {
		payer += "a"
	}
	events := 0
	strike := func(c faults.Case) (done string) {
		for hit := false; !hit; {
			var lines []string
			for range 3 {
				events++
				lines = append(lines, command(payer, fmt.Sprint(events), `Deposit","amountMinor":1`))
			}
			_, _, hit = w.strike(c, payer, lines)
		}
		return fmt.Sprintf("events: %d taken", events)
	}

	define(`"unknown": "park"`)
	for _, c := range casesOf(faults.Caller) {
		done, settled := strike(c), 0
		for ; !strings.Contains(w.await("sinks show pay", done, "unknown: 1 call"), done); settled++ {
			_, calls, _ := strings.Cut(w.await("sinks settle pay", payer), "\n")
			id := strings.Fields(calls)[0]
			p.mu.Lock()
			verdict := map[bool]string{true: "--happened", false: "--not-happened"}[p.keys[id]]
			p.mu.Unlock()
			t.Logf("%s: %s %s", c.Point, id, verdict)
			w.await("sinks settle pay "+id+" "+verdict, "")
		}
		if requests, charges := p.counts(); requests != events || charges != events || settled == 0 {
			t.Fatalf("%s: %d events, %d requests with %d keys, %d settled", c.Point, events, requests, charges, settled)
		}
	}

	define(`"key_window": "24h"`)
	for _, c := range casesOf(faults.Caller) {
		w.await("sinks show pay", strike(c))
		requests, charges := p.counts()
		t.Logf("%s: %d events, %d charges, %d requests", c.Point, events, charges, requests)
		if charges != events {
			t.FailNow()
		}
	}
	w.await("audit --wait 1m", fmt.Sprintf("calls taken %d ÷ events marked %[1]d = 1.000", events))
}
