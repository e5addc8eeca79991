package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	nodev1 "writ/proto/writ/node/v1"
)

// manageMembers makes one change to the meta group's members, if one is needed. The caller must read the
// lists of voters and learners first, and the meta state afterwards. Otherwise the lists could contain a
// node's new incarnation that the meta state does not have yet, and that member would be removed as outdated.
func (c *Controller) manageMembers(ctx context.Context, voters, learners []Server, state *nodev1.MetaState, seen *observation) error {
	if len(voters) == 0 {
		return nil // no configuration is committed yet
	}
	alive := map[Server]bool{}
	for _, m := range c.config.Directory.Members() {
		alive[Server{Node: m.Name, Incarnation: m.Incarnation}] = m.Alive
	}
	step := nextMemberStep(memberView{
		self: c.config.Node, voters: voters, learners: learners, nodes: state.GetNodes(),
		here: func(s Server) bool { return alive[Server{Node: s.Node, Incarnation: s.Incarnation}] },
		dead: func(s Server) bool { return seen.dead[s.Node] },
		answers: func(node string) bool {
			_, ok := seen.meta[node]
			return ok
		},
		follows: func(s Server) bool {
			own := seen.meta[s.Node]
			return own.leader == c.config.Node && own.version >= state.GetVersion()
		},
		holds: func(node string) bool { return len(seen.reports[node]) > 0 || placed(state, node) },
	})
	var err error
	switch step.kind {
	case memberNothing:
		return nil
	case memberAdd:
		err = c.config.Members.AddLearner(ctx, step.server)
	case memberPromote:
		err = c.config.Members.AddVoter(ctx, step.server)
	case memberRemove:
		err = c.config.Members.Remove(ctx, step.server)
	default:
		err = errors.New("unknown step")
	}
	if err != nil {
		return fmt.Errorf("meta group: %s %s: %w", step.kind, step.server, err)
	}
	c.config.Logger.Info("meta group: "+string(step.kind), slog.String("server", step.server.String()))
	return nil
}

// leaveIfUnfit transfers the meta group's leadership if this node is slow, its disk is nearly full, or no other
// node can reach it. The target is a voter that is up to date and reports enough disk space.
func (c *Controller) leaveIfUnfit(ctx context.Context, state *nodev1.MetaState, seen *observation) error {
	const group = 0 // the only one in c.transfers
	why, mustLeave := "this node is slow", true
	switch {
	case !c.transfers.due(group, 0):
		return nil
	case seen.unreachable[c.config.Node]:
		why = "no other node reaches this one's gRPC port"
	case seen.lowDisk(c.config.Node):
		why = "the disk is low"
	case seen.meta[c.config.Node].slow:
		mustLeave = false
	default:
		return nil
	}
	voters, _ := c.config.Members.Members()
	voters = slices.DeleteFunc(voters, func(s Server) bool {
		own := seen.meta[s.Node]
		return s.Node == c.config.Node || len(seen.reports[s.Node]) == 0 || seen.lowDisk(s.Node) || !c.alive(s.Node, s.Incarnation) ||
			own.version < state.GetVersion() || own.slow && !mustLeave
	})
	if len(voters) == 0 {
		return nil
	}
	to := slices.MinFunc(voters, func(a, b Server) int {
		return cmp.Or(falseFirst(seen.meta[a.Node].slow, seen.meta[b.Node].slow), c.transfers.lastFailure(a.Node).Compare(c.transfers.lastFailure(b.Node)))
	}).Node
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	err := c.config.Members.TransferLeadership(ctx, to)
	c.transfers.record(group, to, 0, err)
	if err != nil {
		return fmt.Errorf("meta group: transfer leadership to %s: %w", to, err)
	}
	c.config.Logger.Info("meta group: leadership transferred, "+why, slog.String("to", to))
	return nil
}

// lowDisk reports whether a node says that its disk is nearly full.
func (seen *observation) lowDisk(node string) bool {
	return slices.ContainsFunc(seen.reports[node], func(r *nodev1.ShardStatus) bool { return r.GetState() == StateLowDisk })
}

func placed(state *nodev1.MetaState, node string) bool {
	return slices.ContainsFunc(state.GetShards(), func(p *nodev1.ShardPlacement) bool {
		return slices.ContainsFunc(p.GetReplicas(), func(r *nodev1.ReplicaPlacement) bool { return r.GetNode() == node })
	})
}

type memberKind string

const (
	memberNothing memberKind = ""
	memberAdd     memberKind = "add learner"
	memberPromote memberKind = "promote"
	memberRemove  memberKind = "remove"
)

type memberStep struct {
	kind   memberKind
	server Server
}

type memberView struct {
	self             string
	voters, learners []Server
	nodes            map[string]*nodev1.NodeEntry
	here             func(Server) bool      // is alive according to gossip
	answers          func(node string) bool // has answered the latest request for a report
	dead             func(Server) bool      // has been unreachable for longer than the grace period
	follows          func(Server) bool      // follows this leader, and has applied the current state
	holds            func(node string) bool // still has, or should have, replicas
}

// nextMemberStep decides the next change of the meta group's configuration. It considers these steps in
// order:
//
//  1. Remove former incarnations, which frees their names for the new ones.
//  2. Add missing nodes as learners.
//  3. Promote a learner while there are fewer than MaxMetaVoters voters.
//  4. Remove a dead voter if a learner can replace it, or if the group then tolerates one more failure.
//  5. While all voters are healthy, spread the votes over the zones.
//
// A learner is promoted only after it has followed the leader. Gossip may reach a node that Raft cannot, and
// such a voter would only raise the quorum.
func nextMemberStep(v memberView) memberStep {
	for _, s := range slices.Concat(v.learners, v.voters) {
		if v.gone(s) && v.mayRemove(s) {
			return memberStep{memberRemove, s}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(v.nodes)) {
		s := Server{Node: name, Incarnation: v.nodes[name].GetIncarnation(), Generation: MetaGeneration}
		if v.nodes[name].GetState() != nodev1.NodeEntry_REMOVED && !v.named(name) && v.here(s) {
			return memberStep{memberAdd, s}
		}
	}
	learner := v.nextVoter()
	if learner >= 0 && len(v.voters) < MaxMetaVoters {
		return memberStep{memberPromote, v.learners[learner]}
	}
	if learner < 0 && !v.deadVotersHurt() {
		return memberStep{}
	}
	for _, s := range v.voters {
		if v.dead(s) && v.mayRemove(s) {
			return memberStep{memberRemove, s}
		}
	}
	if learner >= 0 && !slices.ContainsFunc(v.voters, func(s Server) bool { return !v.here(s) || !v.follows(s) }) {
		for _, s := range v.voters {
			if s.Node != v.self && v.votesInZoneOf(s) >= v.votesInZoneOf(v.learners[learner])+2 {
				return memberStep{memberRemove, s} // a later step adds the node again, as a learner
			}
		}
	}
	return memberStep{}
}

// nextVoter returns the index of the learner to promote, preferring the zone with the fewest voters. It
// returns -1 if no learner is ready.
func (v memberView) nextVoter() int {
	best := -1
	for i, s := range v.learners {
		if v.here(s) && !v.gone(s) && v.follows(s) && (best < 0 || v.votesInZoneOf(s) < v.votesInZoneOf(v.learners[best])) {
			best = i
		}
	}
	return best
}

func (v memberView) votesInZoneOf(s Server) (n int) {
	for _, voter := range v.voters {
		if v.nodes[voter.Node].GetZone() == v.nodes[s.Node].GetZone() {
			n++
		}
	}
	return n
}

// deadVotersHurt reports whether removing the dead voters would lower the quorum, and so let the group
// tolerate more failures. If it would not, a dead node keeps its vote, because it may return with its data.
// For example, with one of three voters dead, the quorum is two with or without that voter.
func (v memberView) deadVotersHurt() bool {
	living := 0
	for _, s := range v.voters {
		if !v.dead(s) {
			living++
		}
	}
	return living/2 < len(v.voters)/2
}

// named reports whether any incarnation of a node is a voter or learner of the meta group.
func (v memberView) named(node string) bool {
	is := func(s Server) bool { return s.Node == node }
	return slices.ContainsFunc(v.voters, is) || slices.ContainsFunc(v.learners, is)
}

// gone reports whether the server s must leave the meta group. That is the case if its node has since
// registered with another incarnation, or if the node was removed from the cluster and has dropped its shard
// replicas. A node that has not registered yet stays.
func (v memberView) gone(s Server) bool {
	e := v.nodes[s.Node]
	switch {
	case e == nil:
		return false
	case e.GetIncarnation() != s.Incarnation:
		return true
	case e.GetState() == nodev1.NodeEntry_REMOVED:
		// A removed node that is still running must stay in the group to learn which replicas to drop. It
		// leaves when it reports that it has none.
		if v.answers(s.Node) {
			return !v.holds(s.Node)
		}
		return !v.here(s)
	}
	return false
}

// mayRemove reports whether the server s can be removed from the meta group. A learner always can. A voter
// can if a majority of the remaining voters is alive. The leader may remove itself only after all other
// voters that must leave have been removed.
func (v memberView) mayRemove(s Server) bool {
	if !slices.Contains(v.voters, s) {
		return true
	}
	rest, here := 0, 0
	for _, other := range v.voters {
		if other == s {
			continue
		}
		rest++
		if other.Node == v.self || v.here(other) {
			here++
		}
	}
	if s.Node == v.self && slices.ContainsFunc(v.voters, func(o Server) bool { return o != s && v.gone(o) }) {
		return false
	}
	return rest > 0 && here > rest/2
}
