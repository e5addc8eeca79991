package node_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/cmd/node/node"
)

func TestBadStartIsRefusedByName(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	defer func() { _ = busy.Close() }()
	good := func() node.Config {
		return node.Config{
			ID: "n1", Dir: filepath.Join(t.TempDir(), "n1"), GRPC: "127.0.0.1:0", HTTP: "127.0.0.1:0",
			Gossip: "127.0.0.1:0", Raft: "127.0.0.1:0", Cluster: "test", InitialNodes: []string{"n1"}, Init: true,
		}
	}
	occupied := filepath.Join(t.TempDir(), "file")
	noError(t, os.WriteFile(occupied, nil, 0o600))
	for name, tc := range map[string]struct {
		spoil func(*node.Config)
		want  string
	}{
		"no id":               {func(c *node.Config) { c.ID = "" }, "a node's name is"},
		"id with a slash":     {func(c *node.Config) { c.ID = "a/b" }, "a node's name is"},
		"no cluster name":     {func(c *node.Config) { c.Cluster = "" }, "cluster is empty"},
		"address":             {func(c *node.Config) { c.GRPC = "7400" }, "give host:port"},
		"nobody to form with": {func(c *node.Config) { c.InitialNodes = nil }, "no node to join"},
		"listed twice":        {func(c *node.Config) { c.InitialNodes = []string{"n1", "n1"} }, "listed twice"},
		"too many shards":     {func(c *node.Config) { c.Shards = 1 << 20 }, "the limit is"},
		"gossip key":          {func(c *node.Config) { c.GossipKey = "short" }, "16, 24 or 32 random bytes"},
		"port in use":         {func(c *node.Config) { c.GRPC = busy.Addr().String() }, "address already in use"},
		"gossip port in use":  {func(c *node.Config) { c.Gossip = busy.Addr().String() }, "in use"},
		"directory is a file": {func(c *node.Config) { c.Dir = occupied }, occupied},
		"no such tokens": {func(c *node.Config) {
			c.Tokens, c.GossipKey = filepath.Join(t.TempDir(), "none"), "c2l4dGVlbiBieXRlcyEhIQ=="
		}, "no such file"},
		"tokens without key": {func(c *node.Config) { c.Tokens = "tokens.json" }, "give all nodes one"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := good()
			tc.spoil(&cfg)
			n, err := node.Start(t.Context(), cfg)
			if err == nil {
				_ = n.Stop(t.Context())
				t.Fatal("it started")
			}
			if !strings.Contains(err.Error(), tc.want) {
				t.Errorf("error %q does not say %q", err, tc.want)
			}
		})
	}
}
