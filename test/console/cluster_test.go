package console

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/hashed"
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

type node struct{ *process.Node }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func tokenFile(t *testing.T) string {
	t.Helper()
	return file(t, string(hashed.Tokens(tokens)))
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func start(t *testing.T, size int, flags ...string) []node {
	t.Helper()
	return startNamed(t, "test", size, flags...)
}

// startNamed starts a cluster whose name selects the kinds of test/helpers/consolenode.
func startNamed(t *testing.T, name string, size int, flags ...string) (nodes []node) {
	t.Helper()
	if os.Getenv("WRIT_NODE") == "" {
		t.Fatal(`WRIT_NODE must name the program: run "scripts/stage/console"`)
	}
	cluster, err := process.StartCluster(t.Context(), name, size, process.Node{
		Binary: os.Getenv("WRIT_NODE"), Flags: append([]string{"--shards", "4", "--gossip-key", "MDEyMzQ1Njc4OWFiY2RlZg=="}, flags...),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range cluster.Nodes {
		nodes = append(nodes, node{n})
	}
	t.Cleanup(func() {
		for _, n := range nodes {
			if t.Failed() {
				t.Logf("the end of the log of %s: %s", n.ID, process.Tail(n.Log, 10))
			}
		}
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	return nodes
}

func (n node) subcommand(args ...string) process.Command {
	return process.Command{Args: append([]string{os.Getenv("WRIT_NODE")}, args...), Env: []string{"WRIT_ADDR=" + n.GRPC, "WRIT_TOKEN=operator-token"}}
}

func (n node) writ(t *testing.T, args ...string) string {
	t.Helper()
	return processtest.Run(t, n.subcommand(args...))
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
