package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/base/model"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// TestFindingsLeaveWithTheShard covers that what the auditor found in a shard counts
// against the guarantee on the node that led it only until the replica has left it.
func TestFindingsLeaveWithTheShard(t *testing.T) { virtual.Test(t, testFindingsLeaveWithTheShard) }

func testFindingsLeaveWithTheShard(t *testing.T) {
	c := newSecuredCluster(t, 4, func(cfg *node.Config) {
		cfg.AuditInterval = time.Hour // no round by itself, but for one soon after a leadership begins
		cfg.Shards = 1                // of more, the planner moves some by itself
	})
	c.settle()
	const shard = 0
	st, err := c.admin().Status(t.Context(), &nodev1.StatusRequest{})
	noError(t, err)
	var holders []string
	for _, r := range st.GetMeta().GetShards()[shard].GetReplicas() {
		holders = append(holders, r.GetNode())
	}
	from := st.GetMeta().GetShards()[shard].GetPreferred()
	next := holders[slices.IndexFunc(holders, func(name string) bool { return name != from })]
	free := c.names[slices.IndexFunc(c.names, func(name string) bool { return !slices.Contains(holders, name) })]

	n := c.nodes[from]
	eventually(t, func(ctx context.Context) (any, error) { // a leader is known before it accepts proposals
		err := n.Propose(ctx, shard, c.haunt(1))
		if model.ReasonOf(err) == model.OutcomeUnknown {
			return nil, nil // the finding is awaited below
		}
		return nil, err
	})
	n.Recount(t.Context())
	c.awaitPrecondition(from, "lanes_agree", false)

	eventually(t, func(ctx context.Context) (any, error) {
		return c.admin().MoveShard(ctx, &nodev1.MoveShardRequest{Shard: shard, To: next})
	})
	eventually(t, func(ctx context.Context) (any, error) {
		return c.admin().MoveShard(ctx, &nodev1.MoveShardRequest{Shard: shard, From: from, To: free})
	})
	eventually(t, func(ctx context.Context) (any, error) {
		if strings.Contains(c.metrics(ctx, from), fmt.Sprintf(`writ_shard_applied_index{shard="%d"}`, shard)) {
			return nil, errors.New("the replica is still there")
		}
		return nil, nil
	})

	// The next round may be far away: until then it is not shown.
	if text := c.metrics(t.Context(), from); !strings.Contains(text, `writ_audit_findings{finding="phantom"} 0`) {
		t.Errorf("the finding is shown in\n%s", text)
	}
}
