package cluster

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/slowness"
)

// hardware changes the measurements of a healthy node.
type hardware func(n *fakeNode, v *slowness.Vitals)

// measuredRounds is like rounds, but the nodes also run their slowness detectors, on noisy measurements. It returns
// the number of leaderships that have moved.
func (w *world) measuredRounds(count int, r *rand.Rand, change hardware) (moves uint64) {
	before, names := w.terms(), slices.Sorted(maps.Keys(w.nodes))
	noisy := func(d time.Duration) time.Duration { return time.Duration(float64(d) * (0.5 + r.ExpFloat64()/2)) }
	for range count {
		for _, name := range names {
			v := slowness.Vitals{Sync: time.Millisecond, CPUDelay: time.Millisecond, Network: time.Millisecond, CPUUsed: 0.2, CPULimit: 1}
			change(w.nodes[name], &v)
			v.Sync, v.CPUDelay = noisy(v.Sync), noisy(v.CPUDelay)
			links := map[string]time.Duration{}
			for _, peer := range names {
				links[peer] = noisy(v.Network)
			}
			delete(links, name)
			for peer, message := range w.nodes[name].slowness.Observe(time.Now(), v, links) {
				w.nodes[peer].slowness.Hear(time.Now(), name, message)
			}
		}
		w.round()
	}
	return w.terms() - before
}

func (w *world) terms() (sum uint64) {
	for _, g := range w.groups {
		sum += g.term
	}
	return sum + w.meta.term
}

func healthy(*fakeNode, *slowness.Vitals)        {}
func slowDisk(_ *fakeNode, v *slowness.Vitals)   { v.Sync = 200 * time.Millisecond }
func slowLink(_ *fakeNode, v *slowness.Vitals)   { v.Network = time.Second }
func overloaded(_ *fakeNode, v *slowness.Vitals) { v.CPUDelay, v.CPUUsed = 60*time.Millisecond, 1 }
func starved(_ *fakeNode, v *slowness.Vitals) {
	v.CPUDelay, v.CPUUsed, v.CPULimit = 60*time.Millisecond, 0.1, 0.1
}

func (h hardware) where(applies func(*fakeNode) bool) hardware {
	return func(n *fakeNode, v *slowness.Vitals) {
		if applies(n) {
			h(n, v)
		}
	}
}

// TestLeadershipsComeToRest runs SIM_SEEDS clusters with the real controllers, reconcilers and detectors. Each has
// one lasting condition for ten minutes.
func TestLeadershipsComeToRest(t *testing.T) {
	t.Parallel()
	seeds, _ := strconv.ParseUint(os.Getenv("SIM_SEEDS"), 10, 64)
	for seed := range cmp.Or(seeds, 15) {
		synctest.Test(t, func(t *testing.T) {
			r, w := rand.New(rand.NewPCG(seed, 7)), threeServing(t)
			if r.IntN(2) == 0 {
				w.growBy("n4", "n5")
			}
			for w.measuredRounds(60, r, healthy) > 0 {
				w.settle("balanced")
			}
			victim, began := w.nodes[three[r.IntN(len(three))]], time.Now()
			fault := []hardware{slowDisk, slowLink, starved}[seed%3]
			tt := []struct {
				name   string
				change hardware
				trips  int // how often each of the victim's leaderships may move
			}{
				{"one node", fault.where(func(n *fakeNode) bool { return n == victim }), 1},
				{"stalls", fault.where(func(n *fakeNode) bool { return n == victim && time.Since(began)%(20*time.Second) < 7*time.Second }), 1},
				{"only while it leads", fault.where(func(n *fakeNode) bool { return n == victim && len(w.ledBy(n.name)) > 0 }), 7},
				{"all nodes", fault, 0},
				{"a hot shard", hardware(overloaded).where(func(n *fakeNode) bool { return w.groups[0].leader.Node == n.name }), 0},
			}[seed%5]
			limit := uint64(tt.trips * len(w.ledBy(victim.name)))
			moves := w.measuredRounds(30, r, tt.change)
			if led := w.ledBy(victim.name); tt.trips > 0 && len(led) > 0 {
				t.Errorf("seed %d, %s: %s still leads %v", seed, tt.name, victim.name, led)
			}
			moves += w.measuredRounds(570, r, tt.change)
			if moves > limit {
				t.Errorf("seed %d, %s: %d leaderships have moved, want at most %d", seed, tt.name, moves, limit)
			}
			w.measuredRounds(70*max(1, tt.trips), r, healthy)
			if problem := w.problem(); problem != "" {
				t.Errorf("seed %d, after %s: %s", seed, tt.name, problem)
			}
		})
	}
}

// takeShardsOf makes another node lead the shards that a node leads, as elections would.
func (w *world) takeShardsOf(node string) (count int) {
	for _, g := range w.groups {
		if g.leader.Node == node {
			g.leader = g.voters[slices.IndexFunc(g.voters, func(s Server) bool { return s.Node != node })]
			count++
		}
	}
	return count
}

func TestOverloadPostponesBalancingButNotAnOperator(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		r := rand.New(rand.NewPCG(1, 1))
		w.measuredRounds(70, r, overloaded)
		w.takeShardsOf("n3")
		if moves := w.measuredRounds(120, r, overloaded); moves > 0 {
			t.Errorf("%d leaderships have moved", moves)
		}
		w.drain("n2")
		w.measuredRounds(10, r, overloaded)
		w.wantNoShardLedBy("n2")
	})
}

func TestSlowNodeSpreadsItsShardsAndTakesNone(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.measuredRounds(30, rand.New(rand.NewPCG(1, 1)), hardware(slowDisk).where(func(n *fakeNode) bool { return n.name == "n1" }))
		if a, b := w.ledBy("n2"), w.ledBy("n3"); min(len(a), len(b)) != 4 {
			t.Errorf("n2 leads %v, and n3 leads %v", a, b)
		}
		if w.nodes[w.meta.leader.Node].controller.MoveShard(t.Context(), &nodev1.MoveShardRequest{To: "n1"}) == nil {
			t.Error("a move to the slow node was accepted")
		}
		w.drain("n2")
		w.rounds(15)
		w.wantNoShardLedBy("n1", "n2")
	})
}

func TestFailedTransfersBackOff(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.nodes["n3"].missesTransfers = true
		shards := w.takeShardsOf("n3")
		w.rounds(600)
		if failed := int(w.nodes["n1"].reconciler.transfers.count().Failed + w.nodes["n2"].reconciler.transfers.count().Failed); failed < 2 || failed > 7*shards {
			t.Errorf("%d transfers of %d shards have failed in ten minutes", failed, shards)
		}
		w.drain("n1")
		w.rounds(30)
		w.wantNoShardLedBy("n1")
		w.nodes["n3"].missesTransfers = false
		w.settle("n3 takes over again")
	})
}

func TestLaggingReplicaGetsNoLeadership(t *testing.T) {
	withThree(t, func(t *testing.T, w *world) {
		w.nodes["n3"].lag = time.Second
		w.takeShardsOf("n3")
		w.rounds(30)
		w.nodes["n3"].lag = BehindAfter
		w.nodes["n1"].low, w.nodes["n2"].low = true, true
		w.rounds(30)
		w.wantNoShardLedBy("n3")
	})
}
