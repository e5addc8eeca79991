package combined

import (
	"math/rand/v2"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// draftState is the key in a release that selects the state of the kind "draft". It is not an option,
// because only deployBreaking may change it.
const draftState = "state of drafts"

// drafts is a kind without entities, so accepting a breaking change to it loses nothing.
type drafts struct{ defaults }

func (drafts) kinds(r release) []entity.Definer {
	if r[draftState] == 1 {
		return []entity.Definer{withState[*testingv1.Told]("draft")}
	}
	return []entity.Definer{withState[*testingv1.Sum]("draft")}
}

func misreads(m *machine) bool {
	return m.node != nil && strings.Contains(m.readiness().Reasons["kinds"], "kind draft")
}

// deployBreaking starts one node with a binary that check would refuse, and then rolls it back or accepts it.
func deployBreaking(w *world, r *rand.Rand) {
	w.endFaults()
	w.awaitReady(w.nodes...)
	m, current := pick(r, w.nodes...), w.release()
	next, accept := current.with(draftState, 1-current[draftState]), r.IntN(2) == 0
	w.describe("%s starts with a binary that would misread drafts; accepted: %v", m.name, accept)
	if len(w.nodes) > 1 {
		w.awaitSafeStop(m)
	}
	if out := w.writOf(next, []string{"check"}, w.connection()...); out.status == 0 {
		w.report(violated("check refuses what a node refuses", "%v", out))
	}
	end := w.begin(faulty)
	restart := func(with release) {
		w.stopNode(m)
		m.release = with
		w.startNode(m)
	}
	restart(next)
	w.must(w.eventually(100*time.Millisecond, func() error {
		if !misreads(m) {
			return violated("a node refuses to misread", "%+v", m.node.Readiness())
		}
		return nil
	}))
	for _, other := range w.nodes {
		if other == m {
			continue
		}
		if out := w.writ("cluster", "can-stop", other.name); out.status == 0 {
			w.report(violated("a rolling restart stops at a node that refuses", "%v", out))
		}
	}
	if len(w.nodes) > 1 { // the other nodes serve every shard
		w.must(w.eventually(time.Second, func() error { return w.writ("entities", "count", "--kind", "draft").err() }))
	}
	w.pass(faultDuration(r))
	if accept {
		w.must(w.eventually(time.Second, func() error { return w.writ("cluster", "accept", m.name, "--yes").err() }))
	} else {
		restart(current)
	}
	w.awaitReady(m)
	end()
	if accept {
		w.rollOut(r, next)
	}
}

// acceptAfterRestore accepts a change again if a restored backup is older than its first acceptance.
func (w *world) acceptAfterRestore(m *machine) {
	if w.generation > 0 && misreads(m) {
		w.writ("cluster", "accept", m.name, "--yes") // the caller repeats it until the node is ready
	}
}

// withState returns a kind that has the state S, and a command that does nothing.
func withState[S proto.Message](name string) *entity.Kind[S] {
	k := entity.NewKind[S](name)
	entity.Handle(k, func(_ *entity.Context, _ S, cmd *testingv1.Touch) (*testingv1.Touch, error) { return cmd, nil })
	return k
}
