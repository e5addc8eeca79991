package cluster

import (
	"slices"
	"testing"
	"testing/synctest"

	nodev1 "writ/proto/writ/node/v1"
)

func (w *world) drain(node string) {
	w.t.Helper()
	req := &nodev1.SetNodeStateRequest{Node: node, State: nodev1.NodeEntry_DRAINING}
	noError(w.t, w.nodes[w.meta.leader.Node].controller.SetNodeState(w.t.Context(), req))
}

func (w *world) wantNoShardLedBy(nodes ...string) {
	w.t.Helper()
	for shard, g := range w.groups {
		if slices.Contains(nodes, g.leader.Node) {
			w.t.Errorf("%s still leads shard %d", g.leader.Node, shard)
		}
	}
}

// The plan prefers n2 for some of n1's shards, and n1 gets no answer from n2.
func TestDrainWithoutThePreferredLeader(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.nodes["n1"].blocked, w.nodes["n2"].blocked = []string{"n2"}, []string{"n1"}
		w.drain("n1")
		w.rounds(15)
		w.wantNoShardLedBy("n1")
	})
}

func TestDrainOfAllNodesOfAShard(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.growBy("n4")
		nodes := holders(w.state.GetShards()[0])
		for _, node := range nodes {
			w.drain(node)
		}
		w.rounds(60)
		w.wantNoShardLedBy(nodes...)
	})
}

// Raft works, so the node would keep its shards, but no command or event gets to them.
func TestNodeWhoseGRPCPortIsBlockedLeadsNothing(t *testing.T) {
	t.Parallel()
	for _, name := range three { // one of them leads the meta group
		synctest.Test(t, func(t *testing.T) {
			w := threeServing(t)
			for other, n := range w.nodes {
				if other != name {
					n.blocked = []string{name}
				}
			}
			w.rounds(25)
			if list := w.ledBy(name); len(list) > 0 {
				t.Errorf("%s still leads %v", name, list)
			}
			for _, n := range w.nodes {
				n.blocked = nil
			}
			w.settle("the port is open again")
		})
	}
}
