package sharding_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"writ/sharding"
)

// mostPeers returns the largest number of other nodes with which one node shares a shard.
func mostPeers(places []sharding.Placement) (most int) {
	peers := map[string]map[string]bool{}
	for _, p := range places {
		for _, a := range p.Replicas {
			if peers[a.Node] == nil {
				peers[a.Node] = map[string]bool{}
			}
			for _, b := range p.Replicas {
				peers[a.Node][b.Node] = true
			}
			most = max(most, len(peers[a.Node])-1)
		}
	}
	return most
}

// viewOf returns a view with the controller's limits on moves.
func viewOf(places []sharding.Placement, list []sharding.Node, replication int) sharding.View {
	return sharding.View{Placements: places, Nodes: list, Replication: replication, MaxMoving: len(places), MaxMovingPerNode: 2}
}

// scattered places each shard on random nodes.
func scattered(r *rand.Rand, shards int, list []sharding.Node, replication int) []sharding.Placement {
	places, generation := make([]sharding.Placement, shards), counter()
	for i := range places {
		places[i].Shard = uint32(i)
		for _, j := range r.Perm(len(list))[:replication] {
			places[i].Preferred = list[j].Name
			places[i].Replicas = append(places[i].Replicas, sharding.Replica{Node: list[j].Name, Incarnation: list[j].Incarnation, Generation: generation()})
		}
	}
	return places
}

func zonesOf(v sharding.View, p sharding.Placement) int {
	zones := map[string]bool{}
	for _, n := range v.Nodes {
		if holds(p, n.Name) {
			zones[n.Zone] = true
		}
	}
	return len(zones)
}

// converge applies plans until there are none, checks each of them, and counts the replicas that moved.
func converge(t *testing.T, what string, v *sharding.View) (moves int) {
	t.Helper()
	for range 2000 {
		changes := sharding.Steps(*v, 128, counter())
		if len(changes) == 0 {
			return moves
		}
		moving := map[string]int{}
		for _, c := range changes {
			was := v.Placements[c.Placement.Shard]
			if err := checkStep(*v, c, was); err != nil {
				t.Fatalf("%s: %s: %v", what, c.Reason, err)
			}
			v.Placements[c.Placement.Shard] = c.Placement
			if sameReplicas(c.Placement, was) {
				continue
			}
			moves++
			for _, r := range c.Placement.Replicas {
				moving[r.Node]++
				if strings.HasPrefix(c.Reason, "copysets") && (moving[r.Node] > v.MaxMovingPerNode || zonesOf(*v, c.Placement) < zonesOf(*v, was)) {
					t.Fatalf("%s: %s: %v became %v, with these moves by node: %v", what, c.Reason, was, c.Placement, moving)
				}
			}
		}
	}
	t.Fatalf("%s: does not come to rest", what)
	return 0
}

func TestNodesFormDisjointCopysets(t *testing.T) {
	t.Parallel()
	for _, zones := range [][]string{nil, {"a", "b", "c"}} {
		for _, size := range []int{6, 9, 12} {
			for _, shards := range []int{8, 13, 32, 4 * size, 100} {
				what, list := fmt.Sprintf("%d shards on %d nodes in the zones %v", shards, size, zones), nodes(size, zones...)
				grown := viewOf(sharding.Initial(uint32(shards), list[:1], 3, counter()), nil, 3)
				for n := range size {
					grown.Nodes = list[:n+1]
					converge(t, what, &grown)
				}
				old := viewOf(scattered(rand.New(rand.NewPCG(uint64(shards), 3)), shards, list, 3), list, 3)
				converge(t, what, &old)
				for how, places := range map[string][]sharding.Placement{
					"new": sharding.Initial(uint32(shards), list, 3, counter()), "grown": grown.Placements, "scattered": old.Placements,
				} {
					replicas, leads := loads(places)
					if peers := mostPeers(places); peers != 2 || spread(replicas, list) > 1 || spread(leads, list) > 1 {
						t.Errorf("%s, %s: up to %d peers, replicas %v, leaders %v", what, how, peers, replicas, leads)
					}
				}
			}
		}
	}
}

func TestAnyPlacementGetsFewPeers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 4))
		replication, zones := []int{2, 3, 3, 5}[r.IntN(4)], []string{"a", "b", "c", "d"}[:1+r.IntN(4)]
		list := nodes(6+r.IntN(35), zones...)
		v := viewOf(scattered(r, len(list)*(1+r.IntN(6))+r.IntN(5), list, replication), list, replication)
		what := fmt.Sprintf("seed %d (%d shards, %d nodes, %d zones, %d replicas)", seed, len(v.Placements), len(list), len(zones), replication)

		reversed := v
		reversed.Nodes, reversed.Placements = slices.Clone(list), slices.Clone(v.Placements)
		slices.Reverse(reversed.Nodes)
		converge(t, what, &v)
		converge(t, what, &reversed)
		if diff := cmp.Diff(v.Placements, reversed.Placements); diff != "" {
			t.Fatalf("%s: depends on the order of the nodes: %s", what, diff)
		}

		if peers := mostPeers(v.Placements); peers > 6*(replication-1) {
			t.Errorf("%s: a node has %d peers", what, peers)
		}
		for _, p := range v.Placements {
			if zonesOf(v, p) != min(len(zones), replication) {
				t.Errorf("%s: %v is in too few zones", what, p)
			}
		}
		replicas, leads := loads(v.Placements)
		for _, zone := range zones {
			if spread(replicas, slices.DeleteFunc(slices.Clone(list), func(n sharding.Node) bool { return n.Zone != zone })) > 1 {
				t.Errorf("%s: zone %s is uneven: %v", what, zone, replicas)
			}
		}
		if len(zones) == 1 && spread(leads, list) > 1 {
			t.Errorf("%s: uneven leaders: %v", what, leads)
		}
	}
}

func TestWeightedShardsGetFewPeers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 5))
		list := nodes(6+r.IntN(25), []string{"a", "b", "c"}[:1+2*r.IntN(2)]...)
		v := viewOf(scattered(r, 5*len(list), list, 3), list, 3)
		v.Weights = map[uint32]sharding.Weight{}
		for _, p := range v.Placements {
			v.Weights[p.Shard] = sharding.Weight{Size: 8 + r.Uint32N(8), Load: r.Uint32N(4)}
		}
		what := fmt.Sprintf("seed %d (%d nodes)", seed, len(list))
		converge(t, what, &v)
		if peers := mostPeers(v.Placements); peers > 16 {
			t.Errorf("%s: a node has %d peers", what, peers)
		}
	}
}

// A node's share is the number of replicas that it holds. Without zones, the moves for one more or one fewer
// node are a small multiple of that at any size.
func TestOneNodeMovesFewReplicas(t *testing.T) {
	t.Parallel()
	const shards = 120
	for _, size := range []int{6, 7, 8, 15, 16, 17, 30, 31, 32} {
		dead := nodes(size)
		dead[0].Dead = true
		for _, c := range []struct {
			event  string
			nodes  []sharding.Node
			shares int
		}{{"joins", nodes(size + 1), 5}, {"is removed", nodes(size)[1:], 5}, {"dies", dead, 2}} {
			what := fmt.Sprintf("%d nodes, and one %s", size, c.event)
			v := viewOf(sharding.Initial(shards, nodes(size), 3, counter()), c.nodes, 3)
			if moves, share := converge(t, what, &v), 3*shards/size+1; moves > c.shares*share {
				t.Errorf("%s: %d moves for a share of %d", what, moves, share)
			}
		}
	}
}

func TestCopysetsWaitForACalmCluster(t *testing.T) {
	t.Parallel()
	for what, disturb := range map[string]func(*sharding.View){
		"nothing":           func(*sharding.View) {},
		"a draining node":   func(v *sharding.View) { v.Nodes[0].Draining = true },
		"a dead node":       func(v *sharding.View) { v.Nodes[0].Dead = true },
		"a moving shard":    func(v *sharding.View) { v.Phases = map[uint32]sharding.Phase{0: sharding.Moving} },
		"a splitting shard": func(v *sharding.View) { v.Phases = map[uint32]sharding.Phase{0: sharding.Splitting} },
	} {
		v := viewOf(scattered(rand.New(rand.NewPCG(1, 6)), 36, nodes(9), 3), nodes(9), 3)
		disturb(&v)
		regroups := false
		settle(t, &v, nil)
		for _, c := range sharding.Steps(v, 128, counter()) {
			regroups = regroups || strings.HasPrefix(c.Reason, "copysets")
		}
		if regroups != (what == "nothing") {
			t.Errorf("with %s: replicas move into copysets: %t", what, regroups)
		}
	}
}
