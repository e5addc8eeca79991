package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

const (
	waitLimit = time.Minute
	tokens    = `{"operator-token": {"name": "on-call", "tenant": "default", "admin": true},
	"viewer-token": {"name": "support", "tenant": "default", "may": ["view"]},
	"worker-token": {"name": "jars", "tenant": "default", "may": ["work"]},
	"operate-token": {"name": "platform", "tenant": "ops", "may": ["operate"]},
	"hostile-token": {"name": "other", "tenant": "<b>bold"},
	"client-token": {"name": "shop", "tenant": "acme"}}`
)

type node struct {
	grpc, http string
	process    *exec.Cmd
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// firstPort is below the ports that the system hands out, so that a browser or another test's
// server cannot take one before its node listens.
const firstPort = 9400

var portsTried atomic.Int32

// addresses are free, and each is returned only once.
func addresses(n int) (list []string) {
	for len(list) < n {
		address := fmt.Sprint("127.0.0.1:", firstPort+portsTried.Add(1))
		if l, err := net.Listen("tcp", address); !errors.Is(err, syscall.EADDRINUSE) {
			_ = must(l, err).Close()
			list = append(list, address)
		}
	}
	return list
}

func start(t *testing.T, names string, flags ...string) (nodes []node) {
	t.Helper()
	if os.Getenv("WRIT_NODE") == "" {
		t.Fatal(`WRIT_NODE must name the program: run "make console"`)
	}
	ids := strings.Split(names, ",")
	all := addresses(4 * len(ids))
	for i, id := range ids {
		at := all[4*i:]
		cmd := exec.CommandContext(t.Context(), os.Getenv("WRIT_NODE"), append([]string{
			"serve", "--id", id, "--dir", t.TempDir(), "--cluster", "test", "--shards", "4", "--initial-nodes", names, "--join", all[2],
			"--grpc", at[0], "--http", at[1], "--gossip", at[2], "--raft", at[3], "--gossip-key", "MDEyMzQ1Njc4OWFiY2RlZg==",
		}, flags...)...)
		var log strings.Builder
		cmd.Stderr = &log
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Wait()
			if t.Failed() {
				t.Logf("the end of the log of %s: %s", id, log.String()[max(0, log.Len()-1000):])
			}
		})
		nodes = append(nodes, node{at[0], at[1], cmd})
	}
	for _, n := range nodes {
		n.writ(t, "health", "--http", n.http, "--wait", waitLimit.String())
	}
	return nodes
}

func (n node) writ(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Getenv("WRIT_NODE"), args...)
	cmd.Env = append(os.Environ(), "WRIT_ADDR="+n.grpc, "WRIT_TOKEN=operator-token")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("writ %q: %v\n%s", args, err, out)
	}
	return string(out)
}

func (n node) deposit(t *testing.T, id, key string, flags ...string) {
	t.Helper()
	n.writ(t, append([]string{"submit", "--kind", "account", "--id", id, "--key", key, "--command", "writ.account.v1.Deposit", "--json", `{"amount_minor": 500, "currency": "EUR"}`}, flags...)...)
}

// bank is a sink's receiver. It knows a posting by its amount.
type bank struct {
	*httptest.Server
	mu    sync.Mutex
	fails map[int]failure
	calls map[int]int
}

type failure struct {
	status int
	text   string
}

// newBank fails for some amounts. It counts the calls that it does not refuse outright.
func newBank(t *testing.T, fails map[int]failure) *bank {
	t.Helper()
	b := &bank{fails: fails, calls: map[int]int{}}
	b.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var posted struct {
			Amount int `json:"amount_minor,string"`
		}
		_ = json.NewDecoder(r.Body).Decode(&posted)
		b.mu.Lock()
		defer b.mu.Unlock()
		f, fails := b.fails[posted.Amount]
		if fails {
			http.Error(w, f.text, f.status)
		}
		if f.status/100 != 4 {
			b.calls[posted.Amount]++
		}
	}))
	t.Cleanup(b.Close)
	return b
}

func (b *bank) wantCalls(t *testing.T, amount, want int) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if got := b.calls[amount]; got != want {
		t.Errorf("the bank got %d calls for %d, want %d", got, amount, want)
	}
}

func (b *bank) accept(amounts ...int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, amount := range amounts {
		delete(b.fails, amount)
	}
}
