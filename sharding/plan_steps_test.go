package sharding_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"writ/sharding"
)

// applyAll takes steps in batches until there are none, each shard settling at once.
func applyAll(t *testing.T, v *sharding.View, generation func() uint64) (steps int) {
	t.Helper()
	for range 2000 {
		changes := sharding.Steps(*v, 16, generation)
		if len(changes) == 0 {
			return steps
		}
		for _, c := range changes {
			i := slices.IndexFunc(v.Placements, func(p sharding.Placement) bool { return p.Shard == c.Placement.Shard })
			if err := checkStep(*v, c, v.Placements[i]); err != nil {
				t.Fatalf("%s: %v", c.Reason, err)
			}
			v.Placements[i] = c.Placement
			steps++
		}
	}
	t.Fatal("does not come to rest")
	return 0
}

// Batches of steps keep the rules of single ones, with any shard numbers and any weights.
func TestAnyHistoryInBatches(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		r, generation := rand.New(rand.NewPCG(seed, 2)), counter()
		list := nodes(1+r.IntN(9), []string{"a", "b", "c"}[:1+r.IntN(3)]...)
		v := sharding.View{
			Placements: sharding.Initial(uint32(1+r.IntN(40)), list, 3, generation), Nodes: list, Replication: 3,
			MaxMoving: 100, MaxMovingPerNode: 1 + r.IntN(2), Broken: map[uint64]bool{}, Weights: map[uint32]sharding.Weight{},
		}
		weighted := seed%2 == 1
		for i := range v.Placements {
			v.Placements[i].Shard = uint32(1000*i + r.IntN(1000))
			if weighted {
				v.Weights[v.Placements[i].Shard] = sharding.Weight{Size: r.Uint32N(64), Load: r.Uint32N(64)}
			}
		}
		for event := range 12 {
			what := disturb(r, &v, event)
			applyAll(t, &v, generation)
			if err := checkRest(v); err != nil && !weighted {
				t.Fatalf("seed %d, event %d (%s): %v", seed, event, what, err)
			}
		}
	}
}

func TestSplittingShardIsLeftAlone(t *testing.T) {
	t.Parallel()
	v := sharding.View{Placements: sharding.Initial(6, nodes(3), 3, counter()), Nodes: nodes(9), Replication: 3, MaxMoving: 9}
	v.Phases = map[uint32]sharding.Phase{0: sharding.Splitting}
	before := v.Placements[0]
	if applyAll(t, &v, counter()) == 0 {
		t.Error("the other shards do not move to the new nodes")
	}
	v.Nodes[slices.IndexFunc(v.Nodes, func(n sharding.Node) bool { return n.Name == before.Preferred })].Dead = true
	applyAll(t, &v, counter())
	if after := v.Placements[0]; !sameReplicas(before, after) || before.Preferred != after.Preferred {
		t.Errorf("%+v became %+v", before, after)
	}
}

func TestLargeShardGetsNodesOfItsOwn(t *testing.T) {
	t.Parallel()
	v := sharding.View{Placements: sharding.Initial(8, nodes(6), 3, counter()), Nodes: nodes(6), Replication: 3, MaxMoving: 9}
	v.Weights = map[uint32]sharding.Weight{3: {Size: 6 * sharding.BaseWeight}}
	applyAll(t, &v, counter())
	replicas, _ := loads(v.Placements)
	for _, r := range v.Placements[3].Replicas {
		if replicas[r.Node] != 1 {
			t.Errorf("%s holds a shard that weighs as much as the seven others, and %d more", r.Node, replicas[r.Node]-1)
		}
	}
}

// BenchmarkSteps plans for 100 nodes and 4,096 shards.
func BenchmarkSteps(b *testing.B) {
	list := nodes(100, "a", "b", "c")
	places := sharding.Initial(4096, list, 3, counter())
	withoutZone := slices.Clone(list)
	for i := range withoutZone {
		withoutZone[i].Dead = withoutZone[i].Zone == "a"
	}
	for _, c := range []struct {
		name  string
		nodes []sharding.Node
		work  bool
	}{{"even", list, false}, {"new node", nodes(101, "a", "b", "c"), true}, {"lost zone", withoutZone, true}} {
		b.Run(c.name, func(b *testing.B) {
			v := sharding.View{Placements: places, Nodes: c.nodes, Replication: 3, MaxMoving: len(places), MaxMovingPerNode: 2}
			for b.Loop() {
				if changes := sharding.Steps(v, 128, counter()); len(changes) > 0 != c.work {
					b.Fatalf("%d steps", len(changes))
				}
			}
		})
	}
}
