package consensus

import (
	"slices"
	"testing"

	"writ/sharding"
)

// load keeps a leader busy with commands and reads for some ticks.
func (w *world) load(leader *node, ticks int) {
	for range ticks {
		if leader.core.Status().Leads {
			leader.propose()
			leader.core.Read(leader.core.Status().Term, leader.call(""))
			leader.drive()
		}
		w.run(tick)
	}
}

func TestLeaderWhoseEntriesAreLostGivesWay(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		w, old, _ := calmWorld(seed)
		term := old.core.Status().Term
		w.drops = func(m Message) bool { return m.Appends() && (m.From == old.self || m.To == old.self) }
		w.load(old, stuckTicks-5)
		if !old.core.Status().Leads {
			t.Fatalf("seed %d: it gives way early", seed)
		}
		w.load(old, 25)
		next := w.leader(1)
		w.load(next, 3*stuckTicks)
		if now := next.core.Status(); next == old || !now.Leads || now.Term > term+2 || now.Commit < 3*stuckTicks {
			t.Errorf("seed %d: after term %d, %v has %+v", seed, term, next.self, now)
		}
	}
}

func TestLeaderGivesWayToAFollowerThatItCannotConnectTo(t *testing.T) {
	t.Parallel()
	w, old, followers := calmWorld(1)
	cutOff := followers[0].self
	old.core.losesPackets = func(sharding.Server) bool { return true }
	w.drops = func(m Message) bool {
		return (m.From == old.self || m.To == old.self) && (m.Appends() || m.From == cutOff || m.To == cutOff)
	}
	w.load(old, stuckTicks+25)
	if !slices.Contains(followers, w.leader(1)) {
		t.Error("no follower has taken over")
	}
}

func TestLeaderStaysIfAnotherWouldDoNoBetter(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(w *world, leader *node, followers []*node){
		"stalled disks on all followers": func(_ *world, leader *node, followers []*node) {
			followers[0].slow, followers[1].slow = 2*stuckTicks*tick, 2*stuckTicks*tick
			leader.core.delivers = func(sharding.Server) bool { return true }
		},
		"entries that arrive slowly": func(w *world, leader *node, followers []*node) {
			w.drops = Message.Appends
			leader.core.delivers = func(s sharding.Server) bool { return s == followers[0].self }
		},
		"one follower is down, and the other awaits a snapshot": func(w *world, _ *node, followers []*node) {
			followers[0].crash()
			w.drops = Message.Appends
		},
	} {
		w, leader, followers := calmWorld(1)
		before := leader.core.Status()
		harm(w, leader, followers)
		for range 5 * stuckTicks {
			w.load(leader, 1)
			if leader.core.muted() || leader.core.Status().Role != before.Role {
				t.Fatalf("%s: the leader has given way", name)
			}
		}
	}
}

func TestIdleLeaderGivesWayOnlyWithoutAMajority(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	if leader.core.GiveWay([]sharding.Server{followers[0].self}) || !leader.core.GiveWay([]sharding.Server{followers[0].self, followers[1].self}) {
		t.Fatal("the leader miscounts")
	}
	leader.drive()
	w.run(5 * tick)
	if !slices.Contains(followers, w.leader(1)) {
		t.Error("no follower has taken over")
	}
}
