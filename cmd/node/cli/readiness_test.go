package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/account"
	"writ/base/problem"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

func TestNodeStaysReadyBesideAShardWithoutMajority(t *testing.T) {
	virtual.Test(t, testNodeStaysReadyBesideAShardWithoutMajority)
}

func testNodeStaysReadyBesideAShardWithoutMajority(t *testing.T) {
	secure(t)
	c := operate(t, 5, account.Kinds)
	admin := clusterAt(t, c.Addresses("n1").GRPC)
	holders := testutil.WaitFor(t, func(ctx context.Context) ([]string, error) {
		s, err := admin.Status(ctx)
		if err != nil || len(s.GetMetaVoters()) < 5 { // else the meta group could lose its majority, too
			return nil, fmt.Errorf("the meta voters are %v: %w", s.GetMetaVoters(), err)
		}
		var nodes []string
		for _, r := range s.GetMeta().GetShards()[0].GetReplicas() {
			nodes = append(nodes, r.GetNode())
		}
		return nodes, nil
	})
	c.Kill(holders[0])
	c.Kill(holders[1])

	r := testutil.WaitFor(t, func(context.Context) (node.Readiness, error) {
		r := c.Node(holders[2]).Readiness()
		settled := len(r.Reasons) == 0 && r.Shards[0] != ""
		for _, reason := range r.Shards {
			settled = settled && strings.Contains(reason, "majority")
		}
		if !settled {
			return r, fmt.Errorf("elections are under way: %+v", r)
		}
		return r, nil
	})
	if !r.Ready {
		t.Fatalf("the shard's last node is not ready: %+v", r)
	}
	for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
		if !slices.Contains(holders, name) {
			testnode.AwaitReady(t, c.Node(name))
		}
	}
}

// A directory stands in for a file that belongs to root, because the tests may run as root.
func TestShardFileThatCannotBeOpened(t *testing.T) { virtual.Test(t, testShardFileThatCannotBeOpened) }

func testShardFileThatCannotBeOpened(t *testing.T) {
	dir := t.TempDir()
	secure(t)
	c := operate(t, 3, ownKinds, on(dir))
	c.Kill("n1")
	files, err := filepath.Glob(filepath.Join(dir, "shards", "*"))
	noError(t, err)
	aside := filepath.Join(t.TempDir(), "file")
	noError(t, errors.Join(os.Rename(files[0], aside), os.Mkdir(files[0], 0o700)))
	var restarting sync.WaitGroup
	restarting.Go(func() { c.Restart("n1") }) // it returns when the node is ready
	<-time.After(10 * time.Second)
	const cause = "is a directory: remove that cause"
	ready := getPage(t, c.Addresses("n1").HTTP+"/readyz")
	if !strings.Contains(ready, cause) {
		t.Errorf("readiness: %s", ready)
	}
	call(t, "cluster", "status", "--addr", c.Addresses("n2").GRPC).says(t, 0, problem.ReplicaFailed, cause)
	c.writ("cluster", "shards").says(t, 0, "failed: ", cause)
	noError(t, errors.Join(os.Remove(files[0]), os.Rename(aside, files[0])))
	restarting.Wait()
}
