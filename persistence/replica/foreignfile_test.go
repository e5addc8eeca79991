package replica

import (
	"errors"
	"os"
	"strings"
	"testing"

	"writ/persistence/replica/internal/raftlog"
	"writ/test/helpers/virtual"
)

// A shard file that was copied from another replica may be ahead of this node's log, but does not show that the
// log has lost entries. The node's other replicas must therefore keep running.
func TestFileOfAnotherReplicaSparesTheLog(t *testing.T) {
	virtual.Test(t, testFileOfAnotherReplicaSparesTheLog)
}

func testFileOfAnotherReplicaSparesTheLog(t *testing.T) {
	c := newCluster(t, 2, nil)
	leader, learner := c.start("a"), c.start("b")
	c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.open("b", shardConfig(0, 2, nil))
	c.open("b", shardConfig(1, 2, []Server{c.server("b", 2)}))
	c.onLeader("a learner", func(r *Replica) error { return r.AddLearner(t.Context(), c.server("b", 2)) })
	c.write(0, "e", 0, "on both")
	c.wantEverywhere(0, "e", "on both")
	noError(t, c.stop("b"))
	c.write(0, "e", 1, "only on a")
	noError(t, errors.Join(c.stop("a"), os.Rename(
		leader.shardPath(raftlog.Key{Epoch: 1, Generation: 1}), learner.shardPath(raftlog.Key{Epoch: 1, Generation: 2}))))

	c.start("b")
	other := c.open("b", shardConfig(1, 2, nil)).Status()
	if other.State != Serving {
		t.Fatalf("the replica of another shard is %s: %s", other.State, other.Reason)
	}
	copied := c.open("b", shardConfig(0, 2, nil)).Status()
	if copied.State == Serving || !strings.Contains(copied.Reason, "replica generation 1") {
		t.Errorf("the replica with the copied file is %s: %s", copied.State, copied.Reason)
	}
}
