package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/test/check"
)

// restoreReport is what a restore or a recovery prints.
type restoreReport struct {
	Shards []struct {
		From        string
		LastCommand time.Time `json:"last_command"`
	}
	Done   bool
	Epoch  uint64
	Sinks  map[string]int
	Lanes  []struct{ Source, Destination string }
	Damage []string

	Uncommitted []struct{ Entity, Key string }
}

// succeeds runs a subcommand that must succeed, and returns its output.
func (r *rig) succeeds(args ...string) string {
	r.t.Helper()
	res, err := r.cli.Run(within(r.t, 3*time.Minute), args...)
	must(r.t, err)
	if res.Code != 0 {
		r.t.Fatalf("writ %v: exit %d: %s%s", args, res.Code, res.Stdout, res.Stderr)
	}
	return string(res.Stdout)
}

// refuses runs a subcommand that must fail with a text.
func (r *rig) refuses(want string, args ...string) {
	r.t.Helper()
	res, err := r.cli.Run(within(r.t, time.Minute), args...)
	must(r.t, err)
	if res.Code == 0 || !strings.Contains(string(res.Stderr), want) {
		r.t.Errorf("writ %v: exit %d: %s; want %q", args, res.Code, res.Stderr, want)
	}
}

// endsWith starts a node that must end by itself with a text.
func (r *rig) endsWith(node, want string) {
	r.t.Helper()
	must(r.t, r.cluster.Start(node))
	code, err := r.process.Exit(within(r.t, time.Minute), node)
	if text := r.process.Since(node); err != nil || code == 0 || !strings.Contains(text, want) {
		r.t.Fatalf("%s: exit %d, %v, want %q in:\n%s", node, code, err, want, text)
	}
}

// fillDirectory runs a restore or a recovery into a node's directory.
func (r *rig) fillDirectory(node string, args ...string) (report restoreReport) {
	r.t.Helper()
	must(r.t, json.Unmarshal([]byte(r.succeeds(append(args, "--id", node, "--dir", r.process.Dir(node), "--json")...)), &report))
	return report
}

func (r *rig) resume() {
	r.t.Helper()
	r.succeeds("cluster", "resume", "--addr", r.addr())
}

// money compares all accounts and the statement with the commands that a cluster has.
func (r *rig) money(ops []Op, accounts []string) error {
	r.t.Helper()
	ctx := within(r.t, time.Minute)
	return check.Conservation(ops, r.balances(ctx, accounts), r.statement(ctx))
}

// inbox is the receiver of a sink. It tells clusters apart by their secrets.
type inbox struct {
	url    string
	mu     sync.Mutex
	events map[string]map[string]string // by cluster and id
}

func newInbox(t *testing.T) *inbox {
	t.Helper()
	in := &inbox{events: map[string]map[string]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return // its sender was killed
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		in.events[strings.TrimPrefix(req.Header.Get("Authorization"), "Bearer ")][req.Header.Get("Webhook-Id")] = string(body)
	}))
	t.Cleanup(server.Close)
	in.url = server.URL
	return in
}

// cluster prepares one whose nodes are called after it.
func (in *inbox) cluster(t *testing.T, name string, nodes int) *rig {
	t.Helper()
	secrets := t.TempDir()
	must(t, os.WriteFile(filepath.Join(secrets, "who"), []byte(name), 0o600))
	config := ProcessConfig{
		Cluster: fmt.Sprintf("%s-%d", name, time.Now().UnixNano()),
		Args:    []string{"--secrets", secrets, "--shards", "4"},
	}
	for i := range nodes {
		config.Nodes = append(config.Nodes, fmt.Sprintf("%s-%d", name, i))
	}
	in.mu.Lock()
	in.events[name] = map[string]string{}
	in.mu.Unlock()
	return prepare(t, config)
}

// original starts the cluster that the others are made of, with its sink.
func (in *inbox) original(t *testing.T, nodes int) *rig {
	t.Helper()
	r := in.cluster(t, "old", nodes)
	r.up(r.cluster.Nodes()...)
	file := filepath.Join(t.TempDir(), "sinks.json")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `{"hook": {"subscribe": {"account": ["writ.account.v1.Posted"]}, "webhook": {"url": %q, "bearer": "secret:who"}}}`, in.url), 0o600))
	r.succeeds("sinks", "set", "-f", file, "--addr", r.addr())
	return r
}

// compare counts a restored cluster's events. Those of the first epoch must have the id and the
// body that the original gave them, and the ids of the others must be no other cluster's.
func (in *inbox) compare(cluster string, epoch uint64) (repeated, fresh int, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for id, body := range in.events[cluster] {
		if !strings.Contains(body, fmt.Sprintf(`"epoch":%d,`, epoch)) {
			repeated++
			if in.events["old"][id] != body {
				err = errors.Join(err, fmt.Errorf("id %s is %s, and was %q", id, body, in.events["old"][id]))
			}
			continue
		}
		fresh++
		for other, events := range in.events {
			if other != cluster && events[id] != "" {
				err = errors.Join(err, fmt.Errorf("the new event %s shares id %s with %s of %s", body, id, events[id], other))
			}
		}
	}
	return repeated, fresh, err
}

// depositEverywhere makes one new command for each account.
func (r *rig) depositEverywhere(ctx context.Context, accounts []string) (ops []Op) {
	r.t.Helper()
	for _, account := range accounts {
		op := Op{Action: Deposit, Account: account, Key: "new-" + account, Amount: 7}
		op.Answer = (&Library{Client: r.client}).Do(ctx, op)
		if op.Answer.Verdict != Executed {
			r.t.Fatalf("a new command: %+v", op)
		}
		ops = append(ops, op)
	}
	return ops
}

// awaitRefusal waits until a node refuses a command with a text. It must not execute it.
func (r *rig) awaitRefusal(ctx context.Context, node, want string) error {
	return eventually(ctx, "a refusal", func(ctx context.Context) error {
		switch a := call(ctx, r.links.Entity(node), Op{Action: Deposit, Account: "early", Key: "early", Amount: 1}); {
		case a.Verdict != Unknown:
			return &finalError{fmt.Errorf("%+v", a)}
		case !strings.Contains(a.Text, want):
			return errors.New(a.Text)
		}
		return nil
	})
}
