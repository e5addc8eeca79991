package consensus

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"writ/sharding"
)

// entryAt is a term, and the data of a command or "" for a leader's first entry.
type entryAt struct {
	term uint64
	data string
}

var trio = []sharding.Server{{Node: "a", Incarnation: "1", Generation: 1}, {Node: "b", Incarnation: "1", Generation: 1}, {Node: "c", Incarnation: "1", Generation: 1}}

// coreWith returns a replica whose log has the given entries after the group's first one.
func coreWith(self int, stored Stored, entries ...entryAt) *Core {
	must(stored.Add(Bootstrap(trio).Entries[0]))
	for i, e := range entries {
		kind := KindCommand
		if e.data == "" {
			kind = KindEmpty
		}
		must(stored.Add(Entry{uint64(i + 2), e.term, kind, []byte(e.data)}))
		stored.Vote.Term = e.term
	}
	_, err := stored.Check()
	must(err)
	return New(Config{Self: trio[self], Stored: &stored})
}

func TestFollowerNoticesAnotherHistory(t *testing.T) {
	t.Parallel()
	own := []entryAt{{2, ""}, {2, "a"}, {2, "b"}, {3, ""}, {3, "c"}}
	for name, c := range map[string]struct {
		commit   uint64
		leader   []entryAt
		diverged bool
	}{
		"the same log":                     {6, own, false},
		"entries that were not committed":  {3, []entryAt{{2, ""}, {2, "a"}, {4, ""}}, false},
		"a committed entry that it lacks":  {4, []entryAt{{2, ""}, {2, "a"}, {4, ""}}, true},
		"a log that ends before":           {6, []entryAt{{2, ""}, {4, ""}}, true},
		"a term that begins elsewhere":     {0, []entryAt{{2, ""}, {2, "a"}, {3, ""}, {3, "c"}, {3, "d"}, {3, "e"}}, true},
		"a term that another node has led": {0, []entryAt{{2, ""}, {2, "a"}, {2, "b"}, {3, ""}, {3, "other"}, {4, ""}}, true},
		"a term that was led again":        {0, []entryAt{{2, ""}, {2, "a"}, {2, "other"}, {4, ""}}, true},
	} {
		follower, leader := coreWith(0, Stored{Commit: c.commit}, own...), coreWith(1, Stored{}, c.leader...)
		heartbeat := &pb.Message{Type: pb.MsgHeartbeat.Enum(), Term: new(leader.status.Term)}
		leader.describeTerms(heartbeat)
		follower.Receive(Message{From: trio[1], To: trio[0], raft: heartbeat})
		if out := follower.Output(); (out.Diverged != 0) != c.diverged || c.diverged && len(out.Send)+len(out.Writes) > 0 {
			t.Errorf("%s: %+v", name, out)
		}
	}
}

func TestFollowerDoesNotAnswerAShorterLeaderOfItsTerm(t *testing.T) {
	t.Parallel()
	follower, leader := coreWith(0, Stored{}, entryAt{2, ""}, entryAt{2, "a"}), coreWith(1, Stored{}, entryAt{2, ""})
	heartbeat := &pb.Message{Type: pb.MsgHeartbeat.Enum(), Term: new(uint64(2))}
	leader.describeTerms(heartbeat)
	follower.Receive(Message{From: trio[1], To: trio[0], raft: heartbeat})
	if out := follower.Output(); out.Diverged != 0 || len(out.Send) > 0 {
		t.Errorf("%+v", out)
	}
}

// A peer may describe no terms.
func TestFollowerKeepsCommittedEntriesFromAnyLeader(t *testing.T) {
	t.Parallel()
	follower := coreWith(0, Stored{Commit: 3}, entryAt{2, ""}, entryAt{2, "a"})
	follower.Receive(Message{From: trio[1], To: trio[0], raft: &pb.Message{
		Type: pb.MsgApp.Enum(), Term: new(uint64(3)), Index: new(uint64(2)), LogTerm: new(uint64(2)), Entries: []*pb.Entry{{Index: new(uint64(3)), Term: new(uint64(3))}},
	}})
	if out := follower.Output(); out.Diverged != 3 || len(out.Writes) > 0 {
		t.Errorf("%+v", out)
	}
}

func TestEmptiedReplicaSupportsNoShorterLog(t *testing.T) {
	t.Parallel()
	for lastTerm, answers := range map[uint64]int{4: 0, 5: 1} {
		voter := coreWith(0, Stored{Emptied: 5}, entryAt{2, ""})
		voter.Campaign()
		voter.Receive(Message{From: trio[1], To: trio[0], raft: &pb.Message{Type: pb.MsgPreVote.Enum(), Term: new(uint64(6)), Index: new(uint64(9)), LogTerm: &lastTerm}})
		if out := voter.Output(); len(out.Send) != answers {
			t.Errorf("a candidate at term %d: %+v", lastTerm, out)
		}
	}
}

func TestLeaderSurvivesAnAcknowledgementBeyondItsLog(t *testing.T) {
	t.Parallel()
	w, leader, followers := calmWorld(1)
	leader.core.Receive(Message{From: followers[0].self, To: leader.self, raft: &pb.Message{
		Type: pb.MsgAppResp.Enum(), Term: new(leader.core.status.Term), Index: new(leader.core.log.last + 10),
	}})
	leader.propose()
	w.run(5 * tick)
	if got := followers[0].core.log.last; got != leader.core.log.last {
		t.Errorf("the follower's log ends at %d, the leader's at %d", got, leader.core.log.last)
	}
}
