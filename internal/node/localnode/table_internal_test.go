package localnode

import (
	"log/slog"
	"testing"

	"writ/sharding/membership"
)

func tableOfN1(t *testing.T) *Table {
	t.Helper()
	gossip, err := membership.Start(t.Context(), membership.Config{
		Self: membership.Member{Name: "n1", Incarnation: "1", ClusterID: "c"}, Cluster: "test", Bind: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := gossip.Close(); err != nil {
			t.Error(err)
		}
	})
	return NewTable(&Node{ID: "n1", Gossip: gossip})
}

// TestDroppedReplicaIsForgotten covers that what a replica last believed, that
// there is no leader, does not outlive it: gossip knows the leader of that term.
func TestDroppedReplicaIsForgotten(t *testing.T) {
	t.Parallel()
	table := tableOfN1(t)
	table.gossip.Announce(membership.LeaderHint{Shard: 0, Epoch: 1, Term: 5, Node: "n2"})
	table.Observe(0, "", 1, 5)
	if leader, _ := table.Leader(0); leader != "" {
		t.Errorf("leader %q, though the replica has just lost it", leader)
	}
	table.forget(0)
	if leader, term := table.Leader(0); leader != "n2" || term != 5 {
		t.Errorf("leader %q of term %d, gossip knows of n2 in 5", leader, term)
	}
}

// A shard is reported as shard_no_leader if the table names no leader for it.
func TestFailedFollowerHidesNoLeader(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		failed          bool
		announced, want string
	}{
		"failed follower":  {true, "n2", "n2"},
		"failed leader":    {true, "n1", ""},
		"healthy follower": {false, "n2", ""},
	} {
		table := tableOfN1(t)
		table.outOfService = func(uint32) bool { return tc.failed }
		table.gossip.Announce(membership.LeaderHint{Shard: 0, Epoch: 1, Term: 5, Node: tc.announced})
		table.Observe(0, "", 1, 5)
		if leader, _ := table.Leader(0); leader != tc.want {
			t.Errorf("%s: the leader is %q, want %q", name, leader, tc.want)
		}
	}
}
