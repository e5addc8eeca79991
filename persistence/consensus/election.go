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

// These times are in ticks. A leader sends heartbeats at every tick, unless its group is idle. Raft's safety
// does not depend on any of these times.
const (
	// SilenceTicks is how long a follower waits for its leader before it treats the leader as lost.
	SilenceTicks = 10
	// quorumTicks is the timeout of a leader. A leader steps down if it has not heard from a majority for
	// between quorumTicks and 2*quorumTicks. It also abandons a leadership transfer after quorumTicks, unless
	// prolongHandOver restarts it.
	quorumTicks = 8
	// retryTicks is the pause before a replica repeats its pre-vote. It can be short, because a pre-vote does
	// not disrupt a working leader. When the leader is lost, the voters campaign one after another, and
	// retryTicks is also the delay between them.
	retryTicks = 2
	// QuiescentTicks is the heartbeat interval of an idle group. It is short enough that one heartbeat can be
	// lost without an election.
	QuiescentTicks = 4
	// spreadTicks is the maximum random delay of a campaign, which makes simultaneous campaigns rare.
	spreadTicks = 3
	// maxBackoff is how many times a candidate can double its wait for votes. The longest wait must give a
	// voter with a slow disk enough time to sync its vote. No longer wait is needed, because a replica whose
	// disk is even slower is suspended: it stops sending and receiving messages.
	maxBackoff = 3
	// maxHandOverTicks limits how long a leadership transfer is prolonged for the entries in flight.
	maxHandOverTicks = 25 * SilenceTicks
)

// election is the election timer of a replica that does not lead. It replaces the Raft library's timer, whose
// randomness cannot be seeded. To keep that timer from firing, the Core passes ticks to the library only
// while this replica leads.
type election struct {
	dice        *rand.Rand
	state       raft.StateType
	now         int            // ticks since the start
	contact     int            // the tick of the last message from a leader
	campaignAt  int            // the tick at which this replica campaigns, unless it hears from a leader
	lastContact map[uint64]int // the tick of the last message from each server
	beat        int            // the tick at which this replica, as leader, last sent heartbeats
	// lastCommit is the commit index at the last tick. ticksSinceCommit is the number of ticks since that
	// index changed.
	lastCommit       uint64
	ticksSinceCommit int
	// ignored is the last pre-vote request that this replica ignored because it still had a leader. If this
	// replica loses its leader soon afterwards, it answers that request, because the sender may simply have
	// noticed the loss first.
	ignored *Message
	// orphan is set if this replica has lost the leader of this term and has not campaigned yet.
	orphan bool
	// campaigns counts the elections that this replica has started since it last had a leader.
	campaigns int
	// A leadership transfer to successor began at the tick handOverBegan, and is restarted until handOverUntil.
	successor                    uint64
	handOverBegan, handOverUntil int
}

func (e *election) campaignIn(ticks int) { e.campaignAt = e.now + ticks + e.dice.IntN(spreadTicks+1) }

// Tick advances the Core's time by one tick. The caller passes the same tick number to the Cores of all its
// Raft groups, so that idle groups send their heartbeats together.
func (c *Core) Tick(number uint64) {
	c.now++
	c.ticksSinceCommit++
	c.shrinkCache()
	if c.lastCommit != c.status.Commit {
		c.lastCommit, c.ticksSinceCommit = c.status.Commit, 0
	}
	c.checkProgress(number)
	if c.status.Leads {
		c.contact = c.now
		if !c.muted() && (number%QuiescentTicks == 0 || !c.rests()) {
			c.beat = c.now
			c.raft.Tick()
			c.prolongHandOver()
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
		c.campaignAt++ // time spent waiting for the local disk does not count toward the timeout
	}
	if c.now >= c.campaignAt {
		c.Campaign()
	}
}

// Quiescent reports whether the group is so idle that ticks would have no effect until the tick number
// reaches the next multiple of QuiescentTicks. The caller may then postpone its calls of Tick. It must make
// up for them at that multiple, or before it calls any other method of the Core, whichever comes first.
func (c *Core) Quiescent() bool {
	if c.status.Leads {
		return c.lastCommit == c.status.Commit && c.rests()
	}
	until := c.now + QuiescentTicks
	return c.status.Leader.Node != "" && until-c.contact <= SilenceTicks && until <= c.campaignAt
}

// rests reports whether the group that this replica leads is idle: nothing has been committed for a while,
// and every member has answered the last heartbeat. An idle group sends fewer heartbeats. One missing answer
// restores the full rate, which the Raft library's quorum check relies on.
func (c *Core) rests() bool {
	rests := c.ticksSinceCommit > SilenceTicks && c.status.Commit == c.log.last && len(c.reads) == 0 && !c.status.HandsOver
	if rests {
		c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			rests = rests && p.Match == c.log.last && (c.lastContact[id] >= c.beat || c.servers[id] == c.self)
		})
	}
	return rests
}

// Campaign starts a pre-vote if this replica is a voter, and an election if that succeeds. Replicas that are
// in contact with a leader ignore the pre-vote.
func (c *Core) Campaign() {
	c.orphan = false
	c.campaignIn(retryTicks)
	if c.tracked.Votes(c.self) && c.log.term(c.log.last) >= c.emptied {
		c.log.campaigning = true
		must(c.raft.Campaign())
		c.log.campaigning = false
		c.advance()
	}
}

// CampaignIfNew calls Campaign if this replica knows no leader and has not voted. It is meant for a new
// group, whose other members may miss vote requests because they do not exist yet. It is safe to call
// repeatedly, because it does nothing once an election has started.
func (c *Core) CampaignIfNew() {
	if c.status.Leader.Node == "" && c.vote.For.Node == "" {
		c.Campaign()
	}
}

// Lost tells the Core that all connections from a node have ended. If that node was the leader, the remaining
// voters campaign in the order of the configuration, the first one at once. A false alarm does no harm,
// because a campaign succeeds only if a majority of the voters have also lost the leader.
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

// observeMessage updates the election timer after the Raft library has processed a message.
func (c *Core) observeMessage(m Message) {
	c.lastContact[m.raft.GetFrom()] = c.now
	kind, current := m.raft.GetType(), m.raft.GetTerm() == c.status.Term
	switch {
	case current && (kind == pb.MsgApp || kind == pb.MsgHeartbeat || kind == pb.MsgSnap):
		c.contact, c.orphan = c.now, false
		c.campaignIn(SilenceTicks + 1)
		c.status.Contacts, c.status.Announced = c.status.Contacts+1, m.committed
		c.heardCommit = max(c.heardCommit, m.committed)
		c.status.Goal = cmp.Or(c.status.Goal, m.committed)
	case kind == pb.MsgPreVote && c.status.Leader.Node != "":
		c.ignored = new(m)
	case kind == pb.MsgPreVote && c.orphan:
		if cmp.Or(cmp.Compare(m.raft.GetLogTerm(), c.log.term(c.log.last)), cmp.Compare(m.raft.GetIndex(), c.log.last)) < 0 {
			c.Campaign() // campaign now, because the sender's log is behind and it cannot win
		} else {
			c.orphan = false
			c.campaignIn(retryTicks) // let the sender campaign first, but only once, as votes may never reach it
		}
	case current && kind == pb.MsgVoteResp && m.raft.GetReject() && c.state == raft.StateCandidate:
		c.campaignIn(retryTicks) // the votes may be split
	}
}

// observe processes a Ready from the Raft library. It updates the status and the election timer, and records
// which reads a majority has confirmed.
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
		// Double the wait for votes with each election. A voter sends its vote only after syncing it, so with
		// a fixed wait, the votes of a slow disk could always arrive after the candidate has given up.
		if c.state == raft.StateCandidate {
			c.campaignIn((SilenceTicks + 1) << min(c.campaigns, maxBackoff))
			c.campaigns++
		}
	}
	if c.status.Leader.Node != "" {
		c.campaigns = 0
	}
	c.status.Goal = cmp.Or(c.status.Goal, c.committedInTerm())
	for _, r := range ready.ReadStates {
		c.confirmed = max(c.confirmed, binary.BigEndian.Uint64(r.RequestCtx))
	}
}

// HandOver starts transferring the leadership to a node. With "", it chooses the responsive voter that has
// the longest log. Proposals are refused while Role.HandsOver is set.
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
	c.successor, c.handOverBegan, c.handOverUntil = best, c.now, c.now
	c.advance()
	return nil
}

// prolongHandOver restarts a leadership transfer that has timed out while entries were still in flight. A leader
// with a saturated link could otherwise never leave. Proposals lose little, because they would have waited behind
// those entries. The successor gets twice as long as a majority has needed.
func (c *Core) prolongHandOver() {
	if !c.status.HandsOver {
		return
	}
	if c.status.Commit < c.log.last {
		c.handOverUntil = c.handOverBegan + min(2*(c.now-c.handOverBegan), maxHandOverTicks)
	}
	if c.now < c.handOverUntil && c.raft.BasicStatus().RaftState == raft.StateLeader {
		c.raft.TransferLeader(c.successor) // does nothing while the transfer is running
	}
}
