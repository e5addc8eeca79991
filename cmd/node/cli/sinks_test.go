package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// An operator defines a sink, gives it its secret, settles a call and removes the sink. The
// receiver quotes the secret in its failure, and nothing that is printed may.
func TestSinks(t *testing.T) { virtual.Test(t, testSinks) }

func testSinks(t *testing.T) {
	const secret = "sk-test-4711"
	var requests atomic.Int64
	keys := make(chan string, 10)
	receiver := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			return
		}
		if body, _ := io.ReadAll(r.Body); r.Header.Get("Authorization") != "Bearer "+secret || !strings.HasPrefix(string(body), `{"amount_minor":"5","currency":"EUR"`) {
			t.Errorf("request: %v %s", r.Header, body)
		}
		keys <- r.Header.Get("Idempotency-Key")
		if n := requests.Add(1); n == 1 || n == 3 {
			http.Error(w, "failed for "+secret, http.StatusInternalServerError)
		} else if n == 4 {
			w.Header().Set("Idempotent-Replayed", "true")
		} else if n == 5 {
			panic(http.ErrAbortHandler)
		}
	}))
	t.Cleanup(receiver.Close)
	dir := t.TempDir()
	n := startNode(t, func(cfg *node.Config) { cfg.Secrets = dir })
	write := func(name, text string) string {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	set := func(setting string) string {
		return "sinks set -f " + write("sinks.json", `{"texts": {"subscribe": {"account": ["writ.account.v1.Posted"]},
			"http": {"url": "`+receiver.URL+`", "bearer": "secret:token", `+setting+`}}}`)
	}
	try := func(within time.Duration, line string, parts []string) {
		t.Helper()
		for over := time.Now().Add(within); ; <-time.After(500 * time.Millisecond) {
			got := towards("--addr", n.Addresses().GRPC)(t, strings.Fields(line)...).String()
			all := true
			for _, part := range parts {
				all = all && strings.Contains(got, part)
			}
			if strings.Contains(got, secret) || !all && !time.Now().Before(over) {
				t.Fatalf("%s: want %q and no secret, got %s", line, parts, got)
			} else if all {
				return
			}
		}
	}
	want := func(line string, parts ...string) { t.Helper(); try(0, line, parts) }
	await := func(line string, parts ...string) { t.Helper(); try(time.Minute, line, parts) }
	wantMetric := func(line string) {
		t.Helper()
		awaitText(t, func() string { return getPage(t, n.Addresses().HTTP+"/metrics") }, "\n"+line+"\n")
	}
	const deposit = `submit --kind account --id alice --command writ.account.v1.Deposit --json {"amount_minor":5,"currency":"EUR"} --key `

	want("sinks", "exit 0", "no sink is defined")
	want(set(`"unknown": "park"`), "exit 0", "sink texts is created", `texts is not ready on n1: secret "token"`)
	want(set(`"unknown":"park"`), "exit 0", "unchanged")
	want("sinks pause text", "exit 1", "defined: texts")
	want("sinks check", "exit 1", "not ready")
	want(deposit+"a", "exit 0")
	want(deposit+"b", "exit 0")
	await("contract show", "not met: sinks_ready", "sink texts (http): at most once")
	wantMetric(`writ_sink_ready{sink="texts"} 0`)

	write("token", "\ufeff"+secret+"\r\n")
	await("sinks check", "exit 0")
	await("sinks show texts", "2 events in 1 lane, 1 of them parked", "unknown: 1 call")
	want("sinks list", "http  1 call unknown")
	id := <-keys
	wantMetric(`writ_sink_parked_lanes{cause="unknown",sink="texts"} 1`)
	want("sinks settle texts", id, "account/alice", "500")
	want("explain --entity account/alice --key a", id+": UNKNOWN", "writ sinks settle texts")
	want("sinks settle texts "+id, "exit 2")
	want("sinks remove texts", "exit 1", "would be removed", "Waiting now: 2 events", "--yes")
	want("sinks settle texts --happened "+id, "exit 0")
	await("explain --entity account/alice --key b", "TAKEN after 1 attempt", "the receiver answered 200")
	want("explain --entity texts/alice", "2 taken", "an operator has settled it")

	want("sinks pause texts", "exit 0")
	want(set(`"key_window": "1h"`), "exit 1", "would be changed", "in doubt")
	want(set(`"key_window": "1h"`)+" --yes", "exit 0", "is changed")
	want("sinks list", "paused")
	want("sinks resume texts", "exit 0")
	want(deposit+"c", "exit 0")
	want(deposit+"d", "exit 0")
	await("audit", "exit 0", "sink texts: calls taken 4 ÷ events marked 4 = 1.000")
	wantMetric("writ_external_call_idempotent_replay_total 1")
	wantMetric("writ_external_call_duplicate_total 1")
	// Six attempts for four events: counters are outside the commit.
	wantMetric(`writ_sink_calls_total{outcome="unknown",sink="texts"} 3`)
	want("sinks remove texts --yes", "exit 0", "is removed")
}
