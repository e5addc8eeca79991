package consensus

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Times, in ticks. A leader sends heartbeats at every tick, unless its group rests. Safety
// depends on none of them.
const (
	// SilenceTicks is how long a follower stays loyal to a leader that it does not hear.
	SilenceTicks = 10
	// quorumTicks: a leader that hears no majority for one to two times this steps down,
	// and a hand-over is given up after it.
	quorumTicks = 8
	// retryTicks is the pause between two rounds of pre-votes, which disturb nobody, and
	// the head start of each voter over the next when the leader is lost.
	retryTicks = 2
	// QuiescentTicks is the time between the heartbeats of a group at rest. One may be lost.
	QuiescentTicks = 4
	// spreadTicks is the most that chance adds, so that two seldom stand at once.
	spreadTicks = 3
	// maxBackoff is how often a candidate's wait for votes doubles. The longest wait is above
	// the time after which a replica with a slow disk leaves its group.
	maxBackoff = 3
)

// election is the timer of a replica that does not lead. The library's own draws from a
// source that cannot be seeded, so the library gets ticks only while it leads.
type election struct {
	dice        *rand.Rand
	state       raft.StateType
	now         int            // ticks since the start
	contact     int            // when a leader was last heard
	campaignAt  int            // when this replica stands, unless it hears one
	lastContact map[uint64]int // when each server was last heard
	beat        int            // when this replica, as leader, last sent heartbeats
	// seen is the commit index at the last tick, and still the ticks since it has moved.
	seen  uint64
	still int
	// ignored is the last request for a pre-vote in this term. Its sender may only have
	// been quicker to notice that the leader is gone.
	ignored *Message
	// orphan: the leader of this term is given up, and this replica has not stood yet.
	orphan bool
	// stood counts this replica's elections since it last knew a leader.
	stood int
}

func (e *election) campaignIn(ticks int) { e.campaignAt = e.now + ticks + e.dice.IntN(spreadTicks+1) }

// Tick says that time has passed. The driver numbers the ticks, alike for all its groups:
// so the heartbeats of those that rest leave together.
func (c *Core) Tick(number uint64) {
	c.now++
	c.still++
	if c.seen != c.status.Commit {
		c.seen, c.still = c.status.Commit, 0
	}
	if c.status.Leads {
		c.contact = c.now
		if number%QuiescentTicks == 0 || !c.rests() {
			c.beat = c.now
			c.raft.Tick()
			c.advance()
		}
		return
	}
	if c.now-c.contact > 2*SilenceTicks {
		c.status.Goal = 0
	}
	if c.now-c.contact > SilenceTicks && c.status.Leader.Node != "" {
		c.forgetLeader()
	}
	if len(c.disk) > 0 && c.status.Leader.Node == "" {
		c.campaignAt++ // a vote is not late while it waits for the own disk
	}
	if c.now >= c.campaignAt {
		c.Campaign()
	}
}

// Quiescent reports that the ticks before the next multiple of QuiescentTicks would only count
// time. The driver may put them off until then, or until just before its next call.
func (c *Core) Quiescent() bool {
	if c.status.Leads {
		return c.seen == c.status.Commit && c.rests()
	}
	until := c.now + QuiescentTicks
	return c.status.Leader.Node != "" && until-c.contact <= SilenceTicks && until <= c.campaignAt
}

// rests reports whether a leader has had nothing to tell for a while, and every member has
// answered its last heartbeat. One missing answer brings back the full pace, on which the
// library counts when it looks for its majority.
func (c *Core) rests() bool {
	rests := c.still > SilenceTicks && c.status.Commit == c.log.last && len(c.reads) == 0 && !c.status.HandsOver
	if rests {
		c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			rests = rests && p.Match == c.log.last && (c.lastContact[id] >= c.beat || c.servers[id] == c.self)
		})
	}
	return rests
}

// Campaign has a voter ask the others whether they would elect it, and stand if so.
// Those who hear a leader say nothing.
func (c *Core) Campaign() {
	c.orphan = false
	c.campaignIn(retryTicks)
	if c.tracked.Votes(c.self) {
		must(c.raft.Campaign())
		c.advance()
	}
}

// CampaignIfNew is Campaign for a new group whose other members may not exist yet, and so miss requests.
// It can be repeated at any pace: it does nothing once an election is under way or decided.
func (c *Core) CampaignIfNew() {
	if c.status.Leader.Node == "" && c.vote.For.Node == "" {
		c.Campaign()
	}
}

// Lost says that a node's connections have ended. If it is the leader's, the first
// surviving voter stands at once. A false alarm costs nothing unless a majority has it.
func (c *Core) Lost(node string) {
	maps.DeleteFunc(c.acked, func(id uint64, _ int) bool { return c.servers[id].Node == node })
	if c.status.Leads || c.status.Leader.Node != node {
		return
	}
	rank := slices.Index(c.tracked.Without(c.status.Leader).Voters, c.self)
	c.campaignAt = c.now + 1 + rank*retryTicks
	c.forgetLeader()
	if rank == 0 && c.orphan {
		c.Campaign()
	}
}

func (c *Core) forgetLeader() {
	must(c.raft.ForgetLeader())
	c.advance()
	c.orphan = true
	if m := c.ignored; m != nil && c.now-c.lastContact[c.id(m.From)] <= retryTicks {
		c.ignored = nil
		c.Receive(*m)
	}
}

// observeMessage sets the timer by a message that the library has taken.
func (c *Core) observeMessage(m Message) {
	c.lastContact[m.raft.GetFrom()] = c.now
	kind, current := m.raft.GetType(), m.raft.GetTerm() == c.status.Term
	switch {
	case current && (kind == pb.MsgApp || kind == pb.MsgHeartbeat || kind == pb.MsgSnap):
		c.contact, c.orphan = c.now, false
		c.campaignIn(SilenceTicks + 1)
		c.status.Contacts++
		c.status.Goal = cmp.Or(c.status.Goal, m.committed)
	case kind == pb.MsgPreVote && c.status.Leader.Node != "":
		c.ignored = new(m)
	case kind == pb.MsgPreVote && c.orphan:
		if cmp.Or(cmp.Compare(m.raft.GetLogTerm(), c.log.term(c.log.last)), cmp.Compare(m.raft.GetIndex(), c.log.last)) < 0 {
			c.Campaign() // the one with the head start is behind, and cannot win
		} else {
			c.orphan = false
			c.campaignIn(retryTicks) // only once: it may never hear the answer
		}
	case current && kind == pb.MsgVoteResp && m.raft.GetReject() && c.state == raft.StateCandidate:
		c.campaignIn(retryTicks) // the votes may be split
	}
}

// observe brings the status up to date.
func (c *Core) observe(ready *raft.Ready) {
	before := c.status.Role
	if ready.HardState != nil {
		c.status.Term, c.status.Commit = ready.GetTerm(), ready.GetCommit()
	}
	if ready.SoftState != nil {
		c.state = ready.RaftState
		c.status.Leader, c.status.Leads = c.servers[ready.Lead], c.state == raft.StateLeader
	}
	if c.status.Term != before.Term || c.status.Leads != before.Leads {
		c.orphan, c.ignored = false, nil
		c.campaignIn(SilenceTicks + 1)
		// A vote leaves only when it is synced. Without a backoff, a voter with a slow disk
		// would always answer an election that its candidate has already given up.
		if c.state == raft.StateCandidate {
			c.campaignIn((SilenceTicks + 1) << min(c.stood, maxBackoff))
			c.stood++
		}
	}
	if c.status.Leader.Node != "" {
		c.stood = 0
	}
	c.status.Goal = cmp.Or(c.status.Goal, c.committedInTerm())
	for _, r := range ready.ReadStates {
		c.confirmed = max(c.confirmed, binary.BigEndian.Uint64(r.RequestCtx))
	}
}

// HandOver begins to pass the leadership to a node, or with "" to the voter that is
// furthest among those that answer. Proposals are refused while Role.HandsOver is set.
func (c *Core) HandOver(node string) error {
	if !c.status.Leads {
		return ErrNotLeader
	}
	var best, furthest uint64
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if c.beat-c.lastContact[id] > retryTicks {
			p.Match = 0
		}
		if s := c.servers[id]; s != c.self && !p.IsLearner && (node == "" || node == s.Node) && (best == raft.None || p.Match > furthest) {
			best, furthest = id, p.Match
		}
	})
	if best == raft.None {
		return fmt.Errorf("%s has no vote", cmp.Or(node, "every other node"))
	}
	c.raft.TransferLeader(best)
	c.status.HandsOver = true
	c.advance()
	return nil
}
