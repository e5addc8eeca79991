package consensus

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"writ/sharding"
)

const (
	// stuckTicks is how long entries may wait without any commit before a leader gives way.
	stuckTicks = 125
	// mutedTicks is how long a leader that gives way leaves the others to elect one of themselves.
	mutedTicks = 3 * SilenceTicks
)

// blockage detects a leader whose heartbeats arrive, but not its entries, as on a link that drops large packets.
type blockage struct {
	delivers, losesPackets func(sharding.Server) bool // see Config.Delivers and Config.LosesPackets
	// waitingSince is the number of the last tick at which nothing waited, or something was committed. Tick numbers
	// keep pace with the clock even if the caller leaves ticks out.
	waitingSince uint64
	// Until the Core's time has reached mutedUntil, the leader of mutedTerm sends neither heartbeats nor entries.
	mutedUntil int
	mutedTerm  uint64
}

// checkProgress makes a leader give way if it has been unable to commit for too long, unless its entries reach a
// majority. The followers are then the slow part, or the link is only narrow, and another leader would do no better.
func (c *Core) checkProgress(number uint64) {
	if c.now == 1 || !c.status.Leads || c.ticksSinceCommit == 0 || c.status.Commit == c.log.last || c.muted() {
		c.waitingSince = number
	}
	if number-c.waitingSince < stuckTicks {
		return
	}
	blocked := slices.DeleteFunc(slices.Clone(c.tracked.Without(c.self).Voters), func(s sharding.Server) bool {
		return c.delivers != nil && c.delivers(s)
	})
	if c.GiveWay(blocked) {
		c.out.Unreached = blocked
	}
}

// GiveWay lets the other replicas elect a leader, if this one leads and has no majority without the nodes of the given
// servers. It does nothing if the others have no majority either. It reports whether it has given way.
//
// The leader only falls silent, and does not step down. It thus cannot win the election with its longer log, and it
// keeps its term if nobody else wins.
func (c *Core) GiveWay(unreached []sharding.Server) bool {
	if !c.status.Leads || c.muted() {
		return false
	}
	voters, reached, responsive := c.tracked.Voters, 0, 0
	for _, s := range voters {
		if !slices.ContainsFunc(unreached, func(u sharding.Server) bool { return u.Node == s.Node }) {
			reached++
		}
		if s != c.self && c.isAlive(s) {
			responsive++
		}
	}
	if 2*reached > len(voters) || 2*responsive <= len(voters) {
		return false
	}
	c.mutedUntil, c.mutedTerm = c.now+mutedTicks, c.status.Term
	for _, s := range c.tracked.Without(c.self).Voters {
		c.out.Send = append(c.out.Send, Message{From: c.self, To: s})
	}
	return true
}

// isAlive reports whether another replica is known to run. One behind a link that loses large packets may be silent,
// because no TLS handshake passes that link.
func (c *Core) isAlive(s sharding.Server) bool {
	return c.now-c.lastContact[c.id(s)] <= SilenceTicks || c.losesPackets != nil && c.losesPackets(s)
}

func (c *Core) muted() bool {
	return c.now < c.mutedUntil && c.status.Leads && c.status.Term == c.mutedTerm
}

// withholds reports whether a message must not be sent, because it would postpone the election.
func (c *Core) withholds(m *pb.Message) bool {
	return c.muted() && (m.GetType() == pb.MsgHeartbeat || m.GetType() == pb.MsgApp)
}
