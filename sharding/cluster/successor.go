package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// BehindAfter is the lag from which a replica counts as behind. It then gets neither a vote nor a leadership.
const BehindAfter = 5 * time.Second

// candidate describes a caught-up voter that might become a shard's leader.
type candidate struct {
	slow bool // its node wants no leadership
	// trails is set if the replica lags by more than maxFollowerLag, so a transfer would probably fail.
	trails bool
	// postponed is set if balancing should wait, because the node is busy or transfers to it have failed.
	postponed bool
	failed    time.Time // when a transfer to its node last failed
	leads     int       // the leaderships that its node has or is about to get
}

// lag returns how far a node's replica is behind, in the leader's view or its own.
func (p *pass) lag(node string, leader *nodev1.ShardStatus) time.Duration {
	return time.Duration(max(leader.GetFollowerLag()[node], reportOf(p.report(node).GetShards(), leader.GetShard()).GetLag()))
}

func (p *pass) candidate(node string, leader *nodev1.ShardStatus) candidate {
	report, transfers := p.report(node), p.r.transfers
	c := candidate{
		slow: report.GetSlow() != "", trails: p.lag(node, leader) > maxFollowerLag, failed: transfers.lastFailure(node),
		postponed: (report.GetBusy() || transfers.failing(node)) && !transfers.requested(leader.GetShard()),
	}
	if !p.slow {
		return c // the planner balances the other cases
	}
	p.mu.Lock()
	c.leads = p.assigned[node]
	p.mu.Unlock()
	for _, r := range report.GetShards() {
		if r.GetLeader() == node {
			c.leads++
		}
	}
	return c
}

// shed returns the step by which a slow node gives up one leadership, or an empty step if no voter is better.
// The shards choose one after another, so that they spread over the other nodes.
func (p *pass) shed(v groupView) groupStep {
	p.choosing.Lock()
	defer p.choosing.Unlock()
	step := v.transferTo(func(s Server) bool { return !v.draining(s.Node) && !v.candidate(s.Node).slow })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.assigned[step.server.Node]++
	return step
}

// leaveIfStalled returns the step by which a leader that does not apply its entries hands over to a voter that does, or
// an empty step. The node then counts as slow, so the leadership does not come back if its successor stalls too.
func (p *pass) leaveIfStalled(v groupView, here *nodev1.ShardStatus) groupStep {
	lag := time.Duration(here.GetLag())
	if lag < BehindAfter {
		return groupStep{}
	}
	step := v.transferTo(func(s Server) bool {
		c := v.candidate(s.Node)
		return !c.slow && !c.trails && reportOf(p.report(s.Node).GetShards(), here.GetShard()).GetAppliedIndex() > here.GetAppliedIndex()
	})
	if step.kind != groupNothing {
		p.r.config.Stalled(fmt.Sprintf("it has stalled: a committed entry of shard %d has waited %v to be applied, which %s has done", here.GetShard(), lag.Round(time.Second), step.server.Node))
	}
	return step
}

// transferTo returns a step that transfers the leadership to the best of the allowed voters that are caught up
// and in the placement. It returns an empty step if there is none.
func (v groupView) transferTo(allowed func(Server) bool) groupStep {
	eligible := slices.DeleteFunc(slices.Clone(v.voters), func(s Server) bool {
		return s == v.self || !v.wanted(s) || !allowed(s) || v.health(s) != caughtUp
	})
	if len(eligible) == 0 {
		return groupStep{}
	}
	return groupStep{groupTransfer, slices.MinFunc(eligible, func(a, b Server) int {
		x, y := v.candidate(a.Node), v.candidate(b.Node)
		return cmp.Or(
			falseFirst(v.draining(a.Node), v.draining(b.Node)), falseFirst(x.slow, y.slow), falseFirst(x.trails, y.trails),
			x.failed.Compare(y.failed), falseFirst(a.Node != v.preferred, b.Node != v.preferred), cmp.Compare(x.leads, y.leads))
	})}
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// transferLeadership returns the step of a leader that must leave, even for a node that is draining or slow.
func (v groupView) transferLeadership() groupStep {
	return v.transferTo(func(Server) bool { return true })
}

// preferredLeader returns a step that transfers the leadership to the preferred node, if nothing speaks against
// that node. A draining node instead takes the best voter that is not draining. The step is empty if the target
// has not yet been reachable for as long as ReconcilerConfig.Steady requires.
func (v groupView) preferredLeader() groupStep {
	if v.preferred == v.self.Node {
		return groupStep{}
	}
	step := v.transferTo(func(s Server) bool {
		switch {
		case v.draining(s.Node):
			return false
		case v.draining(v.self.Node):
			return true
		case s.Node != v.preferred:
			return false
		}
		c := v.candidate(s.Node)
		return !c.slow && !c.trails && !c.postponed
	})
	if step.kind == groupNothing || !v.steady(step.server.Node) {
		return groupStep{}
	}
	return step
}
