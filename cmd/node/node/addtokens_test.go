package node_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/actors/client"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/hashed"
	"writ/test/helpers/virtual"
)

// TestAddTokens restarts the nodes of an open cluster with tokens of another tenant than its data has.
func TestAddTokens(t *testing.T) { virtual.Test(t, testAddTokens) }

func testAddTokens(t *testing.T) {
	tokens := filepath.Join(t.TempDir(), "tokens.json")
	const table = `{"app": {"tenant": "acme", "tenants": ["default"]}, "new": "newcomer", "ops": {"tenant": "ops", "may": ["operate"]}%s}`
	noError(t, os.WriteFile(tokens, hashed.Tokens(fmt.Sprintf(table, "")), 0o600))
	hasTokens := map[string]bool{}
	c := newCluster(t, 3, func(cfg *node.Config) {
		cfg.GossipKey, cfg.ForgetTokens = strings.Repeat("A", 32), true
		if hasTokens[cfg.ID] {
			cfg.Tokens = tokens
		}
	})
	restart := func(name string, withTokens bool) {
		noError(t, c.nodes[name].Stop(t.Context()))
		delete(c.nodes, name)
		hasTokens[name] = withTokens
		c.restart(name)
	}
	deposit := func(ctx context.Context, name, token string) (replayed bool, err error) {
		cl, err := client.New(client.Config{Addresses: []string{c.nodes[name].Addresses().GRPC}, Token: token})
		noError(t, err)
		defer func() { _ = cl.Close() }()
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		out, err := cl.Submit(ctx, "account", "alice", "key", eur(100), client.SubmitOptions{})
		return err == nil && out.Replayed, err
	}
	served := func(ctx context.Context, name, token string) bool {
		return eventually(t, func(context.Context) (bool, error) { return deposit(ctx, name, token) })
	}
	refused := func(name, token string) {
		t.Helper()
		if _, err := deposit(t.Context(), name, token); reasonOf(err) != "NOT_EXECUTED" || !strings.Contains(err.Error(), `give the token "tenant": "default"`) {
			t.Fatalf("%s answers %s with %v", name, token, err)
		}
	}
	warnings := func() string {
		conn, err := virtual.DialGRPC(c.nodes["n1"].Addresses().GRPC)
		noError(t, err)
		defer func() { _ = conn.Close() }()
		res, err := nodev1.NewSecurityServiceClient(conn).Keys(metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer ops"), &nodev1.KeysRequest{})
		noError(t, err)
		return strings.Join(res.GetWarnings(), "\n")
	}

	served(t.Context(), "n2", "app")
	// A table without any token for the existing data stops the first node that gets it.
	noError(t, c.nodes["n1"].Stop(t.Context()))
	hasTokens["n1"], c.join = true, []string{c.nodes["n2"].Addresses().Gossip}
	c.nodes["n1"] = testnode.Start(t, c.config("n1"))
	if err := <-c.nodes["n1"].Failed(); !strings.Contains(err.Error(), "the token table is refused") {
		t.Fatal(err)
	}
	const old = `, "old": "default"`
	noError(t, os.WriteFile(tokens, hashed.Tokens(fmt.Sprintf(table, old)), 0o600))
	restart("n1", true)
	refused("n1", "app")
	if !served(client.WithTenant(t.Context(), "default"), "n1", "app") {
		t.Error("a call that names the tenant is executed again")
	}

	restart("n2", true)
	refused("n2", "app")
	restart("n3", true)
	if served(t.Context(), "n1", "app") {
		t.Error("the new tenant has the key of the old one")
	}

	// A node that loses its tokens stops only tenants that have no entities yet.
	restart("n3", false)
	eventually(t, func(ctx context.Context) (any, error) {
		cl, err := client.New(client.Config{Addresses: []string{c.nodes["n1"].Addresses().GRPC}, Token: "new"})
		noError(t, err)
		defer func() { _ = cl.Close() }()
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := cl.Read(ctx, "account", "alice", client.ReadOptions{}); err == nil || !strings.Contains(err.Error(), "node n3 has no tokens") {
			return nil, fmt.Errorf("n1 has not noticed: %w", err)
		}
		return nil, nil
	})
	if replayed, err := deposit(t.Context(), "n1", "app"); !replayed {
		t.Errorf("a tenant with entities gets %v", err)
	}
	noError(t, c.nodes["n3"].Stop(t.Context()))
	delete(c.nodes, "n3")
	served(t.Context(), "n1", "new")

	if strings.Contains(warnings(), `"default"`) {
		t.Errorf("with a token of that tenant, the warnings are %q", warnings())
	}
	noError(t, os.WriteFile(tokens, hashed.Tokens(fmt.Sprintf(table, "")), 0o600))
	if !strings.Contains(warnings(), `the tenant "default" has entities`) {
		t.Errorf("the warnings are %q", warnings())
	}
}
