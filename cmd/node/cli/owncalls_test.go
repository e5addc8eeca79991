package cli

import (
	"archive/zip"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/test/helpers/certs"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// roleTable gives each role a token that has the role's name. The data is in the tenant acme, the operators in ops.
const roleTable = `{
	"admin":   {"tenant": "acme", "admin": true},
	"app":     {"tenant": "acme"},
	"worker":  {"tenant": "acme", "may": ["work"]},
	"deploy":  {"tenant": "acme", "may": ["deploy"], "kinds": ["order", "card"]},
	"jobs":    {"tenant": "ops", "may": ["repair", "write"], "tenants": ["*"]},
	"operate": {"tenant": "ops", "may": ["operate"]},
	"view":    {"tenant": "ops", "may": ["view"]},
	"backup":  {"tenant": "ops", "may": ["backup"]},
	"cluster": {"tenant": "ops", "may": ["cluster"]},
	"lanes":   {"tenant": "ops", "may": ["lanes"]}}`

// roleCluster is a cluster with TLS and the tokens of roleTable. It needs virtual time, because its ports are fixed.
type roleCluster struct {
	t      *testing.T
	dir    string
	ca     string
	trust  *tls.Config
	secure func(*node.Config)
	nodes  map[string]*node.Node
}

func newRoleCluster(t *testing.T) *roleCluster {
	t.Helper()
	dir, authority, tokens := t.TempDir(), certs.NewAuthority(), withTokens(t, roleTable)
	own := authority.Issue("writ-node", 24*time.Hour)
	files := node.TLSConfig{Cert: writeFile(t, dir, "tls.crt", own.Cert), Key: writeFile(t, dir, "tls.key", own.Key), CA: writeFile(t, dir, "ca.crt", authority.Cert)}
	c := &roleCluster{t: t, dir: dir, ca: files.CA, trust: certs.Trusting(authority), nodes: map[string]*node.Node{}}
	c.secure = func(cfg *node.Config) {
		tokens(cfg)
		cfg.TLS = files
	}
	t.Cleanup(c.kill)
	return c
}

// start starts nodes, which are n1, n2 and n3 unless others are named.
func (c *roleCluster) start(names ...string) *roleCluster {
	c.t.Helper()
	initial := []string{"n1", "n2", "n3"}
	if len(names) == 0 {
		names = initial
	}
	for _, name := range names {
		cfg := testnode.Config(c.dir, "roles", name, initial)
		at := "127.0.0.1:74" + name[1:]
		cfg.GRPC, cfg.HTTP, cfg.Gossip, cfg.Raft, cfg.Join = at+"0", at+"1", at+"2", at+"3", []string{"127.0.0.1:7412"}
		cfg.Kinds, cfg.Logger, cfg.AcceptChanges = account.Kinds(), testnode.Logger(c.t, name), true
		c.secure(&cfg)
		c.nodes[name] = testnode.Start(c.t, cfg)
	}
	for _, name := range names {
		testnode.AwaitReady(c.t, c.nodes[name])
	}
	<-time.After(15 * time.Second) // the replicas and leaderships are balanced
	return c
}

func (c *roleCluster) kill() {
	for name, n := range c.nodes {
		noError(c.t, n.Kill())
		delete(c.nodes, name)
	}
}

// as runs a command line, followed by further arguments, with a role's token.
func (c *roleCluster) as(role, line string, more ...string) result {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Minute)
	defer cancel()
	args := append(append(strings.Fields(line), more...), "--addr", "127.0.0.1:7410", "--ca", c.ca, "--token", role)
	var out, errs strings.Builder
	status := Run(ctx, args, &out, &errs)
	return result{out.String(), errs.String(), status}
}

func (c *roleCluster) client() *client.Client {
	c.t.Helper()
	cl, err := client.New(client.Config{Addresses: []string{"127.0.0.1:7410"}, Token: "app", TLS: c.trust})
	noError(c.t, err)
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

func (c *roleCluster) manifest(app worker.App) string {
	c.t.Helper()
	line, err := app.Manifest()
	noError(c.t, err)
	return writeFile(c.t, c.t.TempDir(), "manifest.json", string(line))
}

// serve deploys an app, and runs its worker until the test ends.
func (c *roleCluster) serve(app worker.App) {
	c.t.Helper()
	ctx, stop := context.WithCancel(c.t.Context())
	stopped := make(chan error, 1)
	go func() {
		stopped <- worker.Run(ctx, worker.Config{URLs: []string{"https://127.0.0.1:7411"}, Token: "worker", TLS: c.trust, Logger: slog.New(slog.DiscardHandler)}, app)
	}()
	c.t.Cleanup(func() {
		stop()
		noError(c.t, <-stopped)
	})
	expectOutput(c.t, c.as("deploy", "deploy --wait 1m --file", c.manifest(app)), 0, "is at version")
}

// startRestoredRoleCluster starts a cluster from the backup of a release that has an older format.
func startRestoredRoleCluster(t *testing.T) *roleCluster {
	t.Helper()
	<-time.After(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // after the backup was made
	stored, err := zip.OpenReader("../../../test/releases/testdata/0.10.0.zip")
	noError(t, err)
	defer func() { _ = stored.Close() }()
	c, dir := newRoleCluster(t), t.TempDir()
	noError(t, os.CopyFS(dir, stored))
	expectOutput(t, call(t, "backup", "restore", "--from", filepath.Join(dir, "backups"), "--key-file", filepath.Join(dir, "backup.key"),
		"--id", "n1", "--dir", filepath.Join(c.dir, "n1")), 0, "")
	return c.start()
}

// testLateRepliesEndCalls makes calls that succeed after their timeout, so that their lanes are parked first. Among so
// many, some have their emitter and their ledger on different nodes.
func testLateRepliesEndCalls(t *testing.T, c *roleCluster) {
	t.Helper()
	const order, calls = entity.Name[*testingv1.Sum]("order"), 12
	k := order.Kind()
	card := entity.NewSink[*testingv1.Told, *testingv1.Told](order, "card", `{"worker": {"timeout": "1s", "unknown": "park"}}`)
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, cmd *testingv1.Told) (*testingv1.Sum, error) {
		card.Emit(c, c.ID(), cmd)
		return s, nil
	})
	card.OnAnswer(k, func(_ *entity.Context, s *testingv1.Sum, _ entity.Answer[*testingv1.Told, *testingv1.Told]) error {
		s.Orders++
		return nil
	})
	var runs atomic.Int64
	c.serve(worker.App{Name: "shop", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{
		worker.Function(card, func(_ context.Context, _ worker.SinkCall, told *testingv1.Told) (*testingv1.Told, error) {
			runs.Add(1)
			<-time.After(4 * time.Second)
			return told, nil
		}),
	}})
	expectOutput(t, c.as("admin", "sinks set --yes -f", writeFile(t, c.dir, "sinks.json", `{"card": {"tenants": ["acme", "default"]}}`)), 0, "")
	cl := c.client()
	for i := range calls {
		_, err := cl.Submit(t.Context(), string(order), fmt.Sprint(i), "k", &testingv1.Told{}, client.SubmitOptions{})
		noError(t, err)
	}
	<-time.After(15 * time.Second)
	for i := range calls {
		if state, _, err := client.Get(t.Context(), cl, order, fmt.Sprint(i)); err != nil || state.GetOrders() != 1 {
			t.Errorf("order %d has %d answers: %v", i, state.GetOrders(), err)
		}
	}
	if runs.Load() != calls {
		t.Errorf("%d calls have run %d times", calls, runs.Load())
	}
}

func TestLateRepliesEndCallsWithTokens(t *testing.T) {
	virtual.Run(t, "on all nodes", func(t *testing.T) { testLateRepliesEndCalls(t, newRoleCluster(t).start()) })
	virtual.Run(t, "on one node", func(t *testing.T) {
		c := newRoleCluster(t)
		secure := c.secure
		c.secure = func(cfg *node.Config) {
			secure(cfg)
			if cfg.ID != "n3" {
				cfg.Tokens, cfg.TLS.Optional, cfg.Insecure, cfg.Web.API = "", true, true, "on"
			}
		}
		testLateRepliesEndCalls(t, c.start())
	})
}

func TestCompactionAfterAnUpgradeNeedsOnlyItsPermission(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := startRestoredRoleCluster(t)
		awaitText(t, func() string { return c.as("cluster", "cluster upgrade").String() }, "exit 0")
		var status struct {
			Shards []struct {
				Shard  uint32
				Leader string
			}
		}
		noError(t, json.Unmarshal([]byte(c.as("view", "cluster status --json").out), &status))
		if len(status.Shards) == 0 {
			t.Fatal("the status lists no shards")
		}
		for _, s := range status.Shards {
			follower := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[s.Leader]
			expectOutput(t, c.as("cluster", fmt.Sprintf("cluster compact --shard %d --node %s", s.Shard, follower)), 0, "MiB")
		}
	})
}
