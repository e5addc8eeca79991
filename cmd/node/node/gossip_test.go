package node_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// The replicas of a node without gossip are served by their leaders, but it cannot pass a
// command on. Whoever restarts nodes one by one must be stopped at the first.
func TestNodeWithoutGossipIsNotReady(t *testing.T) { virtual.Test(t, testNodeWithoutGossipIsNotReady) }

func testNodeWithoutGossipIsNotReady(t *testing.T) {
	raft := ports(t, 1)[0]
	c := newCluster(t, 3, func(cfg *node.Config) {
		cfg.Shards = 1
		if cfg.ID == "n3" {
			cfg.Raft = raft
		}
	})
	for want, change := range map[string]func(*node.Config){
		"gossip key of this node differs": func(cfg *node.Config) { cfg.GossipKey = base64.StdEncoding.EncodeToString(make([]byte, 32)) },
		"no gossip with n1, n2":           func(cfg *node.Config) { cfg.Join = nil }, // and nobody knows its new port
	} {
		noError(t, c.nodes["n3"].Stop(t.Context()))
		cfg := c.config("n3")
		cfg.Join = cfg.Join[:2]
		change(&cfg)
		c.nodes["n3"] = eventually(t, func(ctx context.Context) (*node.Node, error) { return node.Start(ctx, cfg) })
		eventually(t, func(context.Context) (any, error) {
			r := c.nodes["n3"].Readiness()
			if r.Ready {
				t.Fatalf("it is ready, want %q", want)
			}
			// A replica that has missed an entry is a reason too: it cannot ask for it.
			if !strings.Contains(r.Reasons["gossip"], want) || !c.nodes["n1"].Readiness().Ready {
				return nil, fmt.Errorf("%+v, want %q; %+v", r, want, c.nodes["n1"].Readiness())
			}
			return nil, nil
		})
	}
}
