package cluster

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// zoneOf puts neighbouring nodes into one zone, as names like a-1, a-2 do.
func zoneOf(i, nodes int) string { return string(rune('a' + 3*i/nodes)) }

func nodeName(i int) string { return fmt.Sprintf("n%03d", i) }

// zoned starts a cluster in three zones whose founders are all in the first.
func zoned(t *testing.T, nodes int, shards uint32) (*world, ControllerConfig) {
	t.Helper()
	w, c := newWorld(t), config()
	w.reads, c.Shards = format.Max, shards
	for i := range nodes {
		c.InitialNodes = append(c.InitialNodes, nodeName(i))
	}
	for i, name := range c.InitialNodes {
		w.add(name, zoneOf(i, nodes), c)
	}
	w.found(c.InitialNodes[:min(nodes, MaxMetaVoters)]...)
	w.settle("begin")
	w.rounds(20) // for the votes to spread
	return w, c
}

// movingOn counts, by node, the shards with a replica there whose voters are not as placed.
func (w *world) movingOn() (byNode map[string]int, total int) {
	byNode = map[string]int{}
	for _, p := range w.state.GetShards() {
		if !sameServers(w.groups[p.GetShard()].voters, servers(p)) {
			total++
			for _, r := range p.GetReplicas() {
				byNode[r.GetNode()]++
			}
		}
	}
	return byNode, total
}

// until runs until done holds and the cluster is at rest, and checks the bound on moves on the way.
func (w *world) until(what string, done func() bool) (peak int) {
	w.t.Helper()
	const quiet = 10
	began, commands, generation := time.Now(), len(w.commands), w.state.GetReplicaGeneration()
	for still := 0; still < quiet || !done() || w.problem() != ""; still++ {
		version := w.state.GetVersion()
		w.round()
		byNode, total := w.movingOn()
		for node, n := range byNode {
			if n > 2 {
				w.t.Errorf("%d shards move on %s", n, node)
			}
		}
		peak = max(peak, total)
		if version != w.state.GetVersion() {
			still = 0
		}
		if w.t.Failed() || time.Since(began) > 2*time.Hour {
			w.t.Fatalf("%s: not at rest: %s", what, w.problem())
		}
	}
	sum := 0
	for _, size := range w.commands[commands:] {
		sum += size
	}
	w.t.Logf("%s: %d rounds, %d replicas moved, up to %d at once, %d meta commands of %d kB together",
		what, time.Since(began)/time.Second-quiet, w.state.GetReplicaGeneration()-generation, peak, len(w.commands)-commands, sum/1000)
	return peak
}

var longShards = flag.Uint("shards", 768, "shards in TestLossOfAZone with WRIT_LONG=1; the time grows with their square")

// The real controller, planner, reconcilers and meta commands take a cluster through the loss and
// the return of a zone. Raft groups and the network are modelled; a round stands for a second.
func TestLossOfAZone(t *testing.T) {
	t.Parallel()
	nodes, shards := 18, uint32(96)
	if os.Getenv("WRIT_LONG") != "" {
		nodes, shards = 100, uint32(*longShards)
	}
	synctest.Test(t, func(t *testing.T) {
		w, c := zoned(t, nodes, shards)
		t.Logf("%d nodes, %d shards, a meta state of %d kB", nodes, shards, proto.Size(w.state)/1000)
		version, reports := w.state.GetVersion(), w.reports.Load()
		w.round()
		if asked := w.reports.Load() - reports; asked != int64(nodes) || w.state.GetVersion() != version {
			t.Errorf("a round at rest took %d reports and %d changes, want the controller's %d reports alone", asked, w.state.GetVersion()-version, nodes)
		}

		lost := slices.DeleteFunc(slices.Clone(c.InitialNodes), func(name string) bool { return w.state.GetNodes()[name].GetZone() != "a" })
		for _, name := range lost {
			w.nodes[name].stop()
		}
		w.round()
		if w.meta.leader == (Server{}) || w.led() != "" {
			t.Fatalf("without one zone: meta voters %v; %s", w.meta.voters, w.led())
		}
		commands, generation := len(w.commands), w.state.GetReplicaGeneration()
		peak := w.until("loss", func() bool {
			return !slices.ContainsFunc(lost, func(name string) bool { return placed(w.state, name) })
		})
		if alive := nodes - len(lost); peak < alive/2 {
			t.Errorf("at most %d shards were repaired at once on %d nodes", peak, alive)
		}
		if moved := w.state.GetReplicaGeneration() - generation; moved > uint64(shards)*5/4 {
			t.Errorf("%d moves for %d lost replicas", moved, shards)
		}
		if largest := slices.Max(w.commands[commands:]); largest > maxStepsPerChange*250 {
			t.Errorf("a meta command has %d bytes", largest)
		}

		for _, name := range lost {
			w.nodes[name].start("a", c)
		}
		w.until("return", func() bool { return placed(w.state, lost[0]) })
		for _, p := range w.state.GetShards() {
			zones := map[string]bool{}
			for _, r := range p.GetReplicas() {
				zones[w.state.GetNodes()[r.GetNode()].GetZone()] = true
			}
			if len(zones) != 3 {
				t.Errorf("shard %d is in the zones %v", p.GetShard(), zones)
			}
		}
		held := map[string][]int{}
		for name, n := range w.nodes {
			zone := w.state.GetNodes()[name].GetZone()
			held[zone] = append(held[zone], len(n.replicas))
		}
		for zone, counts := range held {
			if slices.Max(counts)-slices.Min(counts) > 1 {
				t.Errorf("the nodes of zone %s hold %v replicas", zone, counts)
			}
		}
	})
}

func TestWeightsFollowWhatLasts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := zoned(t, 3, 6)
		unchanged := func(what string, rounds int, each func(round int)) {
			t.Helper()
			version := w.state.GetVersion()
			for round := range rounds {
				each(round)
				w.round()
			}
			if w.state.GetVersion() != version {
				t.Fatalf("%s changed the placement: %v", what, w.state.GetShards())
			}
		}
		hot := w.groups[0]
		unchanged("a burst", 420, func(round int) {
			hot.rate = 0
			if round < 30 {
				hot.rate = 5000
			}
		})
		hot.rate, w.groups[1].bytes = 5000, 1<<30
		w.rounds(330)
		w.settle("lasting load")
		if p := w.state.GetShards(); p[0].GetLoadWeight() < 70 || p[1].GetSizeWeight() != 64 {
			t.Errorf("weights of 5,000 changes per second and of 1 GiB: %v", p[:2])
		}
		if led := slices.DeleteFunc(w.ledBy(hot.leader.Node), func(s string) bool { return s == "the meta group" }); len(led) != 1 {
			t.Errorf("the leader of the busy shard leads %v", led)
		}
		next := slices.IndexFunc(w.meta.voters, func(s Server) bool { return s != w.meta.leader })
		w.meta.leader = w.meta.voters[next]
		unchanged("noise, or a new leader of the meta group,", 420, func(round int) { hot.rate = uint64(4000 + 2000*(round/20%2)) })
	})
}

// frozen answers for a cluster at rest at no cost, so that only the controller is measured.
type frozen map[string]*nodev1.ReportResponse

func (f frozen) Report(_ context.Context, node string) (*nodev1.ReportResponse, error) {
	return f[node], nil
}

type memberList []Member

func (l memberList) Members() []Member { return l }

// BenchmarkIdleStep is a step of the controller for 100 nodes and 4,096 shards with nothing to do,
// without the transport of the reports. "changed" follows a change that calls for no move.
func BenchmarkIdleStep(b *testing.B) {
	const nodes, shards = 100, 4096
	w := &world{nodes: map[string]*fakeNode{}, meta: &fakeGroup{}, state: &nodev1.MetaState{ClusterId: "c", Replication: 3, Nodes: map[string]*nodev1.NodeEntry{}}}
	self := &fakeNode{w: w, name: nodeName(0), up: true}
	reports, members := frozen{}, memberList{}
	for i := range nodes {
		name := nodeName(i)
		w.state.Nodes[name] = &nodev1.NodeEntry{Name: name, Incarnation: name, Zone: zoneOf(i, nodes), State: nodev1.NodeEntry_ACTIVE, FormatMax: format.Max}
		members, reports[name] = append(members, Member{Name: name, Incarnation: name, Alive: true}), &nodev1.ReportResponse{}
		if s := (Server{Node: name, Incarnation: name, Generation: MetaGeneration}); i%(nodes/MaxMetaVoters) == 0 {
			w.meta.voters = append(w.meta.voters, s)
		} else {
			w.meta.learners = append(w.meta.learners, s)
		}
	}
	w.meta.leader = w.meta.voters[0]
	c := NewController(ControllerConfig{
		Node: self.name, InitialNodes: slices.Collect(maps.Keys(reports)), Shards: shards,
		Meta: &memoryMeta{self, w}, Members: fakeMembers{self}, Directory: members, Reporter: reports,
	})
	step := func(want bool) {
		if more, err := c.Step(b.Context()); more != want || err != nil {
			b.Fatal(more, err)
		}
	}
	step(true) // places the shards
	for _, p := range w.state.GetShards() {
		for _, r := range p.GetReplicas() {
			report := reports[r.GetNode()]
			report.Shards = append(report.Shards, &nodev1.ShardStatus{
				Shard: p.GetShard(), Local: true, State: stateServing, Leader: p.GetPreferred(), ReplicaGeneration: r.GetGeneration(), Voters: holders(p), LiveBytes: 1,
			})
		}
	}
	step(true) // notes them as formed
	step(false)
	b.Run("unchanged", func(b *testing.B) {
		for b.Loop() {
			step(false)
		}
	})
	b.Run("changed", func(b *testing.B) {
		for b.Loop() {
			c.settled = nil
			step(false)
		}
	})
}

// memoryMeta changes a world's state without its meta group.
type memoryMeta struct {
	Meta
	w *world
}

func (m *memoryMeta) Update(_ context.Context, change func(*nodev1.MetaState) error) error {
	m.w.state = proto.CloneOf(m.w.state)
	return change(m.w.state)
}
