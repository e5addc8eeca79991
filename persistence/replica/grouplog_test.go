package replica

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// takeEntry takes an entry out of a log behind its back, until it is given back.
func takeEntry(t *testing.T, l *groupLog, index uint64) (giveBack func()) {
	t.Helper()
	key := l.key.log(index)
	value, closer, err := l.node.db.Get(key)
	if err != nil {
		t.Fatal(err)
	}
	value = slices.Clone(value)
	if err := closer.Close(); err != nil {
		t.Fatal(err)
	}
	if err := l.node.db.Delete(key, pebble.Sync); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if err := l.node.db.Set(key, value, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
}

// A leader whose log cannot be read as it sends it to its followers fails, and all of
// it ends: it can be opened again.
func TestReplicaThatCannotReadItsLogIsOpenedAnew(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, nil)
	c.start("a")
	c.start("b")
	r := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.write(0, "e", 0, "x")
	giveBack := takeEntry(t, r.log, 1) // it was never in memory
	c.open("b", shardConfig(0, 2, nil))
	_ = r.AddLearner(t.Context(), c.server("b", 2)) // the failure may come first
	eventually(t, "the failure", func() bool { return strings.Contains(r.Status().Reason, "no entry 1") })
	giveBack()
	if s := c.reopen("a").Status(); s.State != Serving {
		t.Errorf("opened again it stands as %s: %s", s.State, s.Reason)
	}
	c.onLeader("the learner", func(r *Replica) error { return r.AddLearner(t.Context(), c.server("b", 2)) })
	c.write(0, "e", 1, "z")
	c.wantEqualHashes(0, "reopened")
}
