package cluster

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func (r *fakeReplica) keepFailing(index uint64) {
	r.failed = true
	r.hard = math.MaxInt
	r.failsAt = index
}

func TestFailingReplicasAreReplacedOneAtATime(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		for _, r := range w.nodes["n2"].replicas {
			r.keepFailing(r.applied)
		}
		for range 200 {
			w.round()
			moving := 0
			for _, p := range w.state.GetShards() {
				if !sameServers(w.groups[p.GetShard()].voters, servers(p)) {
					moving++
				}
			}
			if moving > 1 {
				t.Fatalf("%d replicas are replaced at once", moving)
			}
		}
		w.settle("all are replaced")
	})
}

func TestFailingReplicaStaysWithoutAProvenMajority(t *testing.T) {
	for name, change := range map[string]func(failing, peer *fakeReplica, second int){
		"nobody is past the entry":   func(failing, _ *fakeReplica, _ int) { failing.failsAt = math.MaxInt64 },
		"only the leader is past it": func(_, peer *fakeReplica, _ int) { peer.stalled = true },
		"a peer fails too":           func(_, peer *fakeReplica, _ int) { peer.keepFailing(1) },
		"a peer fails at each flush": func(_, peer *fakeReplica, second int) { peer.failed = second%10 > 7 },
	} {
		t.Run(name, func(t *testing.T) {
			withThree(t, func(t *testing.T, w *world) {
				failing, peer := w.nodes["n2"].replicas[0], w.nodes["n3"].replicas[0]
				failing.keepFailing(peer.applied + 1)
				for second := range 60 {
					change(failing, peer, second)
					w.round()
				}
				if !slices.Contains(servers(w.state.GetShards()[0]), failing.server) {
					t.Error("the replica was given up")
				}
			})
		})
	}
}

func TestFailingReplicaStaysUnlessItsSuccessorCanBeWritten(t *testing.T) {
	for name, unprobed := range map[string]bool{"the probe fails": false, "no probe is reported": true} {
		t.Run(name, func(t *testing.T) {
			withThree(t, func(t *testing.T, w *world) {
				n := w.nodes["n2"]
				n.unwritable, n.unprobed = true, unprobed
				failing := n.replicas[0]
				failing.keepFailing(failing.applied)
				w.rounds(60)
				n.unwritable, n.unprobed = false, false
				w.rounds(10) // it may return with its disk
				if !slices.Contains(w.groups[0].voters, failing.server) {
					t.Fatal("the replica was given up")
				}
				w.settle("it is replaced on a disk that works")
			})
		})
	}
}

func TestFailingDiskIsLeftForASpareNode(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.growBy("n4")
		n := w.nodes["n2"]
		n.unwritable = true
		for _, r := range n.replicas {
			r.keepFailing(r.applied)
		}
		w.rounds(300)
		for shard, g := range w.groups {
			if len(g.voters) != 3 || n.replicas[shard] != nil {
				t.Errorf("shard %d has the voters %v, and on the failing disk %v", shard, g.voters, n.replicas[shard])
			}
		}
	})
}

func TestHangingCheckHoldsUpNoOtherShard(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		n := w.nodes["n2"]
		n.checks = make(chan struct{})
		n.replicas[0].failed = true
		w.rounds(10)
		n.low = true
		w.rounds(30)
		for shard, g := range w.groups {
			if g.leader.Node == n.name {
				t.Errorf("shard %d was not handed over", shard)
			}
		}
		n.low = false
		close(n.checks)
		w.settle("the check has ended")
	})
}

// If the load stalls whichever node leads, each node is tried once.
func TestStalledLeaderHandsOverAndWaits(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		r, g := rand.New(rand.NewPCG(1, 1)), w.groups[0]
		leaders := []string{g.leader.Node}
		for range 50 {
			for name, n := range w.nodes {
				n.replicas[0].stalled = name == g.leader.Node
			}
			w.measuredRounds(1, r, healthy)
			leaders = slices.Compact(append(leaders, g.leader.Node))
		}
		if len(leaders) != 3 || leaders[0] == leaders[2] {
			t.Errorf("the leaders were %v", leaders)
		}
		if reason := w.nodes[leaders[0]].slowness.Status().Reason; !strings.Contains(reason, "entry of shard 0") {
			t.Errorf("the first leader says %q", reason)
		}
	})
}

func TestLeaderStaysIfAllReplicasStall(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		for _, n := range w.nodes {
			n.replicas[0].stalled = true
		}
		if moves := w.measuredRounds(30, rand.New(rand.NewPCG(1, 1)), healthy); moves > 0 {
			t.Errorf("%d leaderships have moved", moves)
		}
	})
}
