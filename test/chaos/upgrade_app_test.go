package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/releases"
)

// testUpgradeOfAnApp upgrades in the manual's order: nodes, format, deploy, workers. The last release's worker serves
// until it is replaced, and a call in doubt is repeated with the same key and body after each step.
func testUpgradeOfAnApp(t *testing.T, last releases.Release, next string, to uint32) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("SKIP: python3 is not installed")
	}
	old, err := last.Binary()
	must(t, err)
	source := t.TempDir()
	must(t, last.Extract(source))
	app := func(tree string) []string {
		return []string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=" + tree + "/sdk/python", "python3", "testdata/refunds.py"}
	}
	v := &silentVendor{attempts: map[string][]string{}, drop: make(chan struct{})}
	server := httptest.NewServer(v)
	t.Cleanup(server.Close)
	r := start(t, ProcessConfig{Binary: old, Args: []string{"--http-api=on"}})
	ctx, nodes := within(t, 10*time.Minute), r.cluster.Nodes()
	startWorker := func(tree string) *process.Process {
		return processtest.Start(t, process.Command{Args: app(tree), Env: []string{"WRIT_URL=http://" + r.cluster.Addrs(nodes[0]).HTTP}})
	}
	writ := func(binary string, args ...string) {
		t.Helper()
		processtest.Run(t, process.Command{Args: append([]string{binary}, args...), Env: []string{"WRIT_ADDR=" + r.addr()}})
	}

	// after has the worker make two more calls, and then waits until all calls so far have been repeated.
	var calls []string
	after := func(step string) {
		t.Helper()
		for _, command := range []string{"Emit", "Call"} {
			id := step + "-" + command
			must(t, eventually(ctx, "the command for "+id, func(context.Context) error {
				if got := r.web(nodes[0], http.MethodPost, "/v1/order/"+id+"/"+command, "{}", http.Header{"Idempotency-Key": {id}}); !strings.HasPrefix(got, "200 ") {
					return fmt.Errorf("got %s", got)
				}
				return nil
			}))
			calls = append(calls, id)
		}
		v.awaitAttempts(ctx, t, calls, nil)
		v.awaitAttempts(ctx, t, calls, v.dropAll())
		t.Logf("after %s, a new request is %s", step, v.of(step + "-Call")[0])
	}

	worker := startWorker(source)
	writ(old, append([]string{"deploy", "--"}, app(source)...)...)
	sinks := filepath.Join(t.TempDir(), "sinks.json")
	must(t, os.WriteFile(sinks, fmt.Appendf(nil, `{"vendor": {"http": {"url": %q}}}`, server.URL), 0o600))
	writ(old, "sinks", "set", "--yes", "-f", sinks)
	after("start")
	for _, node := range nodes {
		v.dropDuring(func() { r.stop(node) }) // a stop waits for running calls
		r.process.SetBinary(node, next)
		r.up(node)
		r.awaitRegistered(ctx, node, to)
		after(node)
	}
	writ(next, "cluster", "upgrade")
	r.deposits(ctx, "new-", 64) // a shard takes the format with its next entry
	r.wantFormats(ctx, to)
	after("format")
	startWorker("../..")
	writ(next, append([]string{"deploy", "--force", "--"}, app("../..")...)...)
	after("deploy")
	if !worker.Running() {
		t.Errorf("the worker of %s has exited", last.Version)
	}
	worker.Kill()
	after("workers")
	if got := v.of("workers-Call")[0]; !strings.Contains(got, `"amount":"0","capture":false,"price":"1000"`) {
		t.Errorf("after the upgrade, a new request is %s", got)
	}
}

// silentVendor leaves every call in doubt: it holds a request until dropAll, and never answers.
type silentVendor struct {
	mu       sync.Mutex
	attempts map[string][]string // the key and body of each attempt, by charge
	drop     chan struct{}
}

func (v *silentVendor) ServeHTTP(_ http.ResponseWriter, req *http.Request) {
	var refund struct{ Charge string }
	if body, err := io.ReadAll(req.Body); err == nil && json.Unmarshal(body, &refund) == nil {
		v.mu.Lock()
		v.attempts[refund.Charge] = append(v.attempts[refund.Charge], req.Header.Get("Idempotency-Key")+" "+string(body))
		drop := v.drop
		v.mu.Unlock()
		select {
		case <-drop:
		case <-req.Context().Done():
		}
	}
	panic(http.ErrAbortHandler)
}

// dropAll closes the connections of the held requests, and returns the number of attempts so far for each charge.
func (v *silentVendor) dropAll() map[string]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.drop)
	v.drop = make(chan struct{})
	counts := map[string]int{}
	for charge, attempts := range v.attempts {
		counts[charge] = len(attempts)
	}
	return counts
}

// dropDuring drops the held requests every second while a function runs. Dropping each at once would lengthen its backoff.
func (v *silentVendor) dropDuring(do func()) {
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(time.Second):
				v.dropAll()
			}
		}
	}()
	do()
}

func (v *silentVendor) of(charge string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.attempts[charge])
}

// awaitAttempts waits until each charge has more attempts than before, and requires that they are all the same.
func (v *silentVendor) awaitAttempts(ctx context.Context, t *testing.T, charges []string, before map[string]int) {
	t.Helper()
	for _, charge := range charges {
		must(t, eventually(ctx, "an attempt for "+charge, func(context.Context) error {
			if n := len(v.of(charge)); n <= before[charge] {
				return fmt.Errorf("there were only %d", n)
			}
			return nil
		}))
		if attempts := slices.Compact(v.of(charge)); len(attempts) > 1 {
			t.Fatalf("a call in doubt was repeated with another key or body: %q", attempts)
		}
	}
}
