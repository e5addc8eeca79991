package cluster

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

// prefer changes the node that should lead shard 0.
func (w *world) prefer(node string) {
	w.state = proto.CloneOf(w.state)
	w.state.Version++
	w.state.Shards[0].Preferred = node
}

func TestMovedLeadershipDoesNotBounce(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.rounds(15)
		from, to := w.nodes[w.groups[0].leader.Node], w.nodes[three[0]]
		if to == from {
			to = w.nodes[three[1]]
		}
		step := func(n, want *fakeNode, what string) {
			t.Helper()
			n.reconciler.config.Steady = 0
			if _, err := n.reconciler.Step(t.Context()); err != nil || w.groups[0].leader.Node != want.name {
				t.Fatalf("%s: led by %v, want %s; %v", what, w.groups[0].leader, want.name, err)
			}
		}
		to.reconciler.config.Placements = &fakeHost{state: w.state, ready: true}
		w.prefer(to.name)
		step(from, to, "the move")
		step(to, to, "before the new leader has heard of the move")
		to.reconciler.config.Placements = to
		w.prefer(from.name)
		step(to, from, "a move back")
		w.prefer(to.name)
		step(from, to, "the next move, at once")
	})
}
