package replica

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
)

// deferringGroup is a Raft group of real cores and deferrals. Node 0 leads, and each other node is a given
// round trip away from it. Disks and state machines take no time.
type deferringGroup struct {
	nodes    []*deferringNode
	inFlight map[time.Time][]consensus.Message
	size     int           // of each entry
	slowest  time.Duration // the longest commit since the last call of load
}

type deferringNode struct {
	*group
	deferral
	distance         time.Duration
	appends, batches int // the messages with entries that it has received, and the tasks of its applier
	last             uint64
	heartbeats       int
	reads            []time.Duration // how long each answered read took
}

const deferringStep = 500 * time.Microsecond

func newDeferringGroup(t *testing.T, distances ...time.Duration) *deferringGroup {
	t.Helper()
	w := &deferringGroup{size: 1, inFlight: map[time.Time][]consensus.Message{}}
	var voters []Server
	for i := range len(distances) + 1 {
		voters = append(voters, Server{Node: fmt.Sprint(i), Incarnation: "disk", Generation: 1})
	}
	for i, distance := range append([]time.Duration{0}, distances...) {
		first := consensus.Bootstrap(voters)
		stored := &consensus.Stored{Vote: *first.Vote}
		noError(t, stored.Add(first.Entries[0]))
		g := &group{ctx: t.Context(), committed: syncutil.NewQueue[applyTask](), core: consensus.New(consensus.Config{
			Self: voters[i], Stored: stored,
		})}
		n := &deferringNode{group: g, deferral: newDeferral(), distance: distance}
		w.nodes = append(w.nodes, n)
		go n.runApplier(t, w)
	}
	w.nodes[0].core.Campaign()
	w.run(100*time.Millisecond, false)
	w.load()
	return w
}

func (n *deferringNode) runApplier(t *testing.T, w *deferringGroup) {
	t.Helper()
	for tasks := range n.committed.Batches(t.Context()) {
		for _, task := range tasks {
			n.batches++
			for _, e := range task.entries {
				if n.last++; e.Index != n.last {
					t.Errorf("entry %d is applied in place of %d", e.Index, n.last)
				}
				if proposed, ok := e.Token.(time.Time); ok {
					w.slowest = max(w.slowest, time.Since(proposed))
				}
			}
		}
	}
}

// load proposes an entry every millisecond for a second, and returns the longest commit.
func (w *deferringGroup) load() time.Duration {
	w.slowest = 0
	for _, n := range w.nodes {
		n.appends, n.batches = 0, 0
	}
	w.run(time.Second, true)
	return w.slowest
}

func (w *deferringGroup) run(length time.Duration, propose bool) {
	for step := range length / deferringStep {
		if leader := w.nodes[0].core; propose && step%2 == 0 {
			leader.Propose(leader.Status().Term, make([]byte, w.size), time.Now())
		}
		for _, m := range w.inFlight[time.Now()] {
			to := w.node(m.To)
			if m.LastIndex() != 0 {
				to.appends++
			}
			if _, asks := m.Confirmation(); asks {
				to.heartbeats++
			}
			to.received(0, m)
			to.core.Receive(m)
		}
		delete(w.inFlight, time.Now())
		for _, n := range w.nodes {
			for _, m := range n.turn() {
				at := time.Now().Add((n.distance + w.node(m.To).distance) / 2)
				w.inFlight[at] = append(w.inFlight[at], m.Message)
			}
		}
		<-time.After(deferringStep)
		synctest.Wait()
	}
}

func (w *deferringGroup) node(s Server) *deferringNode { return w.nodes[s.Node[0]-'0'] }

func (n *deferringNode) turn() []transport.Envelope {
	n.core.Applied(n.last)
	for {
		out := n.core.Output()
		for _, f := range out.Fetch { // only the first entry is not in memory
			_ = n.core.Fetched(f, consensus.Bootstrap(n.core.Configuration().Voters).Entries, nil)
		}
		for _, a := range out.Answers {
			if began, ok := a.Token.(time.Time); ok && a.Err == nil {
				n.reads = append(n.reads, time.Since(began))
			}
		}
		for _, m := range out.Send {
			n.send(n.group, m, time.Now())
		}
		n.apply(n.group, applyTask{entries: out.Apply})
		if len(out.Writes) == 0 {
			ready := sentAt(n.finishTurn, time.Now())
			synctest.Wait()
			return ready
		}
		for range out.Writes {
			n.core.Written()
		}
	}
}

func TestOnlyTheFastestMajorityGetsEachEntryAtOnce(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		distances []time.Duration
		commit    time.Duration // the round trip of the slowest member of the fastest majority
	}{
		{[]time.Duration{1 * ms, 5 * ms}, 1 * ms},
		{[]time.Duration{30 * ms, 2 * ms}, 2 * ms},
		{[]time.Duration{9 * ms, 1 * ms, 20 * ms, 3 * ms}, 3 * ms},
		{[]time.Duration{4 * ms}, 4 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newDeferringGroup(t, c.distances...)
			if slowest := w.load(); slowest != c.commit {
				t.Errorf("%v: a commit took %v, want %v", c.distances, slowest, c.commit)
			}
			for _, n := range w.nodes[1:] {
				if needed := n.distance <= c.commit; needed != (n.appends > 900) || !needed && n.appends > 60 || n.batches > 60 {
					t.Errorf("%v: the follower at %v got 1,000 entries in %d messages, and applied them in %d batches", c.distances, n.distance, n.appends, n.batches)
				}
			}
			w.run(deferInterval+40*ms, false)
			w.nodes[0].core.Tick(0) // a heartbeat reports the last commit
			w.run(20*ms, false)
			for _, n := range w.nodes {
				if n.last != w.nodes[0].last {
					t.Errorf("%v: after the load, a follower has applied %d of %d entries", c.distances, n.last, w.nodes[0].last)
				}
			}
		})
	}
}

func TestCongestedFollowersApplyLessOften(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newDeferringGroup(t, time.Millisecond, 5*time.Millisecond)
		for _, n := range w.nodes {
			n.congested = true
		}
		if slowest := w.load(); slowest != time.Millisecond {
			t.Errorf("a commit took %v", slowest)
		}
		leader, near, spare := w.nodes[0], w.nodes[1], w.nodes[2]
		if behind := time.Duration(leader.last-near.last) * time.Millisecond; near.batches > 11 || behind > congestedApply+maxDeferral {
			t.Errorf("a follower has applied a second's entries in %d batches, and is %v behind", near.batches, behind)
		}
		if least := int(time.Second / maxDeferral); spare.appends < least {
			t.Errorf("the spare follower got %d messages in a second, want at least %d", spare.appends, least)
		}
	})
}

func TestHeldEntriesReachTheirLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newDeferringGroup(t, time.Millisecond, 5*time.Millisecond)
		w.size = deferBytes / 4
		if w.load(); w.nodes[1].batches < 200 {
			t.Errorf("a follower has applied 1,000 large entries in %d batches", w.nodes[1].batches)
		}
	})
}

func TestStalledFollowerDelaysCommitsOnlyBriefly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const other = 2 * time.Millisecond
		w := newDeferringGroup(t, time.Millisecond, other)
		w.nodes[1].distance = time.Hour
		if slowest := w.load(); slowest > 5*other {
			t.Errorf("a commit took %v when the fastest follower stalled", slowest)
		}
		if slowest := w.load(); slowest != other {
			t.Errorf("a second later, a commit took %v, want %v", slowest, other)
		}
	})
}

// An entry that arrived after the announcement of an exit would make the followers wait for the old leader.
func TestSuspendedLeaderDropsHeldEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newDeferringGroup(t, time.Millisecond, 5*time.Millisecond)
		leader := w.nodes[0]
		for len(leader.held.appends) == 0 {
			w.run(time.Millisecond, true)
		}
		leader.suspended.Store(true)
		if sent := sentAt(leader.finishTurn, time.Now().Add(deferInterval)); len(sent) > 0 {
			t.Errorf("a suspended replica sent %d messages", len(sent))
		}
	})
}

func TestReadsAreConfirmedByTheFastestMajority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newDeferringGroup(t, 4*time.Millisecond, time.Millisecond)
		w.run(100*time.Millisecond, false)
		leader, far, near := w.nodes[0], w.nodes[1], w.nodes[2]
		const reads = 500
		slowestRead := func() time.Duration {
			leader.reads, far.heartbeats = nil, 0
			for range reads {
				leader.core.Read(leader.core.Status().Term, time.Now())
				w.run(time.Millisecond, false)
			}
			w.run(2*maxDeferral, false)
			if len(leader.reads) != reads {
				t.Fatalf("%d reads were answered", len(leader.reads))
			}
			return slices.Max(leader.reads)
		}
		slowestRead()
		if took := slowestRead(); took > near.distance || far.heartbeats > reads/10 {
			t.Errorf("a read took %v, and the distant follower got %d heartbeats", took, far.heartbeats)
		}
		near.distance = time.Hour
		if took := slowestRead(); took > maxDeferral+far.distance {
			t.Errorf("a read took %v when the near follower stalled", took)
		}
		if took := slowestRead(); took > far.distance {
			t.Errorf("a read took %v long after the near follower stalled", took)
		}
	})
}

// sentAt returns the messages of an iteration of the event loop that ends at the given time.
func sentAt(finishTurn func(time.Time, func([]transport.Envelope)), now time.Time) (sent []transport.Envelope) {
	finishTurn(now, func(ready []transport.Envelope) { sent = slices.Clone(ready) })
	return sent
}
