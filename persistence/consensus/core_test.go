package consensus

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// calmWorld has a leader, and its two followers in the order in which they would stand.
func calmWorld(seed uint64) (w *world, leader *node, followers []*node) {
	w = newWorld(seed, map[string]int{})
	w.calm = true
	w.run(40 * tick)
	leader = w.leader(50)
	return w, leader, slices.DeleteFunc(slices.Clone(w.nodes[:3]), func(n *node) bool { return n == leader })
}

func (w *world) isolate(n *node) {
	for _, other := range w.nodes {
		w.cut[[2]string{n.self.Node, other.self.Node}], w.cut[[2]string{other.self.Node, n.self.Node}] = true, true
	}
}

// Whoever notices first, and whoever is behind: no timeout is waited for.
func TestTakeoverAfterADeathTakesNoTick(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		w, old, followers := calmWorld(seed)
		if seed%3 < 2 {
			w.isolate(followers[seed%3])
		}
		old.propose()
		w.run(tick / 2)
		clear(w.cut)
		term, began := old.core.Status().Term, w.now
		old.crash()
		w.run(tick / 10)
		for _, n := range followers { // a connection ends behind its last message
			n.core.Lost(old.self.Node)
			n.drive()
		}
		if next := w.leader(50); w.now-began > tick || next.core.Status().Term != term+1 {
			t.Errorf("seed %d: %d elections in %d hundredths of a tick", seed, next.core.Status().Term-term, w.now-began)
		}
	}
}

// A node may have hundreds of shards, so an idle one must not keep its last large entries.
func TestIdleReplicasCacheLittle(t *testing.T) {
	t.Parallel()
	w, leader, _ := calmWorld(1)
	for _, n := range w.nodes[:3] {
		last := n.core.log.cache[len(n.core.log.cache)-1]
		n.core.log.cached += 1 << 20
		n.core.log.cache[len(n.core.log.cache)-1] = &pb.Entry{Index: last.Index, Term: last.Term, Data: make([]byte, len(last.GetData())+1<<20)}
	}
	leader.propose()
	w.run(2 * QuiescentTicks * tick)
	for _, n := range w.nodes[:3] {
		if n.core.log.cached > spareBytes || n.core.Status().Applied != leader.core.log.last {
			t.Errorf("%s caches %d bytes, and is at %+v", n.self.Node, n.core.log.cached, n.core.Status())
		}
	}
}

func TestOneFalseAlarmOrAbsenceUnseatsNobody(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	role, away := leader.core.Status().Role, followers[0]
	away.core.Lost(leader.self.Node)
	away.drive()
	w.run(5 * tick)
	w.isolate(away)
	leader.propose()
	w.run(500 * tick)
	if goal := away.core.Status().Goal; goal != 0 {
		t.Errorf("after a long silence it still counts as caught up with %d", goal)
	}
	clear(w.cut)
	w.run(2 * tick) // however long it was away
	if s, want := away.core.Status(), leader.core.Status(); want.Role != role || s.Goal != want.Commit || s.Applied != s.Goal {
		t.Errorf("the follower is at %+v, the leader at %+v", s, want)
	}
}

func TestAGroupRestsUntilAnAnswerIsMissing(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		w, leader, followers := calmWorld(seed)
		beats := func() int {
			before := followers[0].core.Status().Contacts
			w.run(100 * tick)
			return int(followers[0].core.Status().Contacts - before)
		}
		role := leader.core.Status().Role
		if n := beats(); n > 100/QuiescentTicks || leader.core.Status().Role != role {
			t.Errorf("seed %d: %d heartbeats at rest, and the role is %+v", seed, n, leader.core.Status().Role)
		}
		w.isolate(followers[1])
		if n := beats(); n < 90 {
			t.Errorf("seed %d: %d heartbeats while a member is missing", seed, n)
		}
		clear(w.cut)
		beats()
		w.isolate(leader)
		w.run((QuiescentTicks + 2*quorumTicks + 1) * tick)
		if leader.core.Status().Leads {
			t.Errorf("seed %d: it leads on without a majority", seed)
		}
	}
}

func TestChangesThatCouldSplitAGroupAreRefused(t *testing.T) {
	t.Parallel()
	w, n, followers := calmWorld(1)
	refused := func(what string, base uint64, next Members) {
		t.Helper()
		before := n.core.Configuration().Index
		n.core.Change(base, next, n.call(""))
		if n.core.Configuration().Index != before {
			t.Fatalf("taken: %s", what)
		}
		n.drive()
	}
	first := n.core.Configuration()
	more := first.WithVoter(w.nodes[3].self)
	refused("two voters at once", first.Index, more.Without(followers[0].self))
	refused("the leader's own removal", first.Index, first.Without(n.self))
	refused("another base", first.Index+1, more)
	must(n.core.HandOver(followers[0].self.Node))
	refused("during a hand-over", first.Index, more)
	for n = followers[0]; !n.core.Status().Leads; {
		w.run(1)
	}
	refused("before a commit in the own term", first.Index, more)
	w.run(tick)
	n.core.Change(first.Index, more, n.call(""))
	if n.core.Configuration().Index == first.Index {
		t.Fatal("a sound change is refused")
	}
	refused("before the last one is committed", n.core.Configuration().Index, more.WithVoter(w.nodes[4].self))
}

// Entries in flight are not read back from the disk, however large they are.
func TestLastEntriesStayInMemory(t *testing.T) {
	t.Parallel()
	w, n, _ := calmWorld(1)
	n.slowReads = 1000 * tick
	for i := range 3 {
		data := strings.Repeat(strconv.Itoa(i), cacheBytes+1)
		n.core.Propose(n.core.Status().Term, []byte(data), n.call(data))
		n.drive()
		w.run(tick)
	}
	if len(n.waiting) != 0 || len(n.core.log.cache) > minCache {
		t.Errorf("%d entries wait, %d are in memory", len(n.waiting), len(n.core.log.cache))
	}
}

// The leader dies, and every sync of one survivor takes longer than an election timeout.
func TestSlowDiskDoesNotPreventAnElection(t *testing.T) {
	t.Parallel()
	for _, syncTicks := range []int{15, 19, 40, 60} {
		for seed := range uint64(20) {
			w, old, followers := calmWorld(seed)
			followers[seed%2].slow = syncTicks * tick
			old.crash()
			w.run(400 * tick)
			if followers[0].core.committedInTerm()+followers[1].core.committedInTerm() == 0 {
				t.Errorf("seed %d: with syncs of %d ticks nothing is committed by term %d", seed, syncTicks, followers[0].core.Status().Term)
			}
		}
	}
}

func TestLogIsNeededByAFollowerThatMakesProgress(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	write := func() uint64 {
		leader.propose()
		w.run(tick)
		return leader.core.log.last
	}
	match := write()
	followers[0].slow = 2 * catchUpTicks * tick
	last := write()
	want := func(what string, limit, index uint64) {
		t.Helper()
		if got := leader.core.NeededByFollowers(limit); got != index {
			t.Errorf("%s: the log is needed from %d, want %d", what, got, index)
		}
	}
	want("one follower lags", 0, match)
	want("it is behind the limit", match+1, last)
	w.run(3 * catchUpTicks * tick / 2)
	last = write()
	want("it has made no progress", 0, last)
	leader.core.Lost(followers[1].self.Node)
	want("the other one is gone", 0, math.MaxUint64)
}

func TestLeaderCommitsWhileAReadHangs(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	w.isolate(followers[0])
	for range 2 * cacheEntries {
		leader.propose()
		w.run(20)
	}
	leader.slowReads = 50 * tick
	clear(w.cut)
	w.run(10 * tick)
	command := leader.propose()
	w.run(tick)
	if len(leader.core.fetching) != 1 || w.results[command] != "applied" {
		t.Errorf("%d reads are outstanding, and the command is %q", len(leader.core.fetching), w.results[command])
	}
	leader.slowReads = 0
	w.run(50 * tick)
	if got, want := followers[0].state.Index, leader.state.Index; got != want {
		t.Errorf("the follower has applied %d of %d entries", got, want)
	}
}

func TestHandOverWaitsForEntriesInFlight(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	followers[0].slow, followers[1].slow = 5*quorumTicks*tick, 3*quorumTicks*tick
	command := leader.propose()
	must(leader.core.HandOver(followers[0].self.Node))
	w.run(tick)
	followers[0].slow, followers[1].slow = 0, 0
	w.run(6 * quorumTicks * tick)
	if !followers[0].core.Status().Leads || w.results[command] != "applied" {
		t.Errorf("the successor is %+v, and the command is %q", followers[0].core.Status(), w.results[command])
	}
}
