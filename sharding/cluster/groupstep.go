package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"writ/base/fault"
	nodev1 "writ/proto/writ/node/v1"
)

// lead makes at most one change to the members or the leader of a shard's Raft group, to bring the group
// closer to its placement. This node must be the group's leader. It reports whether it made a change.
func (p *pass) lead(place *nodev1.ShardPlacement, here *nodev1.ShardStatus) (bool, error) {
	group := p.r.config.Replicas.Group(place.GetShard())
	fit := here.GetState() == stateServing
	if group == nil || (fit && !place.GetFormed()) {
		return false, nil
	}
	voters, learners := group.Members()
	// Check whether the shard's Raft group has a member that this node's meta state does not know yet. If so,
	// the meta state is stale and must not be used to remove members. Normally the node just waits for a
	// newer meta state. But if the node's replica of the meta group is not ready, the node hands the shard's
	// leadership to another node.
	old := slices.ContainsFunc(slices.Concat(voters, learners), func(s Server) bool { return p.older(s.Generation) })
	if len(voters) == 0 || old && fit && p.ready {
		return false, nil
	}
	v := groupView{
		self:   Server{Node: p.r.config.Node, Incarnation: p.r.config.Incarnation, Generation: here.GetReplicaGeneration()},
		voters: voters, learners: learners, placed: servers(place), preferred: place.GetPreferred(),
		draining:  func(node string) bool { return p.state.GetNodes()[node].GetState() != nodev1.NodeEntry_ACTIVE },
		health:    func(s Server) health { return p.health(s, place.GetShard(), here) },
		candidate: func(node string) candidate { return p.candidate(node, here) },
		// Do not transfer the leadership to a node whose meta state is newer than ours. That node may have
		// just handed the leadership to us, because its newer placement makes us the preferred leader.
		steady: func(node string) bool {
			return p.r.steady(node) && p.report(node).GetMetaVersion() <= p.state.GetVersion()
		},
	}
	p.meet(voters)
	step := p.leaveIfStalled(v, here)
	if step.kind == groupNothing && p.slow && p.r.transfers.due(place.GetShard(), p.state.GetVersion()) {
		step = p.shed(v)
	}
	switch {
	case step.kind != groupNothing:
	case fit && !old:
		step = nextGroupStep(v) // this makes no network calls if the group already matches its placement
	default:
		step = v.transferLeadership() // give up the leadership, because this node's meta state is stale or its disk is nearly full
	}
	ctx, cancel := context.WithTimeout(p.ctx, changeTimeout)
	defer cancel()
	var err error
	switch step.kind {
	case groupNothing:
		return false, nil
	case groupAdd:
		if err = fault.Point(fault.AddReplica); err == nil {
			err = group.AddLearner(ctx, step.server)
		}
	case groupPromote:
		if err = fault.Point(fault.PromoteReplica); err == nil {
			err = group.Promote(ctx, step.server)
		}
	case groupRemove:
		if err = fault.Point(fault.RemoveReplica); err == nil {
			err = group.Remove(ctx, step.server)
		}
	case groupTransfer:
		if err = fault.Point(fault.Move); err != nil {
			break
		}
		if !p.r.transfers.due(place.GetShard(), p.state.GetVersion()) {
			return false, nil
		}
		if err = p.transfer(group, place.GetShard(), step.server.Node); errors.Is(err, ErrPostponed) {
			return false, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("%s %s: %w", step.kind, step.server, err)
	}
	p.r.config.Logger.Info("replicas: "+string(step.kind), slog.Int("shard", int(place.GetShard())), slog.String("server", step.server.String()))
	return true, nil
}

// transfer hands a shard's leadership to a node, and records the result.
func (p *pass) transfer(group Group, shard uint32, to string) error {
	ctx, cancel := context.WithTimeout(p.ctx, transferTimeout)
	defer cancel()
	err := group.TransferLeadership(ctx, to)
	if !errors.Is(err, ErrPostponed) {
		p.r.transfers.record(shard, to, p.state.GetVersion(), err)
	}
	return err
}

// ErrPostponed is the error of a Group's transfer of leadership that has not begun, because the shard has work to
// finish first. The transfer is tried again at the next step.
var ErrPostponed = errors.New("the transfer is postponed")

// health ranks the state of a replica, from worst to best.
type health int

const (
	unseen   health = iota // its node does not answer, or does not report this replica as serving
	open                   // the replica is open, but does not hear from the leader
	serving                // follows the leader
	caughtUp               // follows the leader, and lags by at most maxLag entries and less than BehindAfter
)

// health determines a replica's health from its node's report.
func (p *pass) health(s Server, shard uint32, leader *nodev1.ShardStatus) health {
	if s.Node == p.r.config.Node {
		if s.Incarnation == p.r.config.Incarnation && s.Generation == leader.GetReplicaGeneration() {
			return caughtUp
		}
		return unseen
	}
	own := reportOf(p.report(s.Node).GetShards(), shard)
	switch {
	case own == nil || own.GetReplicaGeneration() != s.Generation || own.GetState() != stateServing:
		return unseen
	case own.GetLeader() != p.r.config.Node || own.GetTerm() < leader.GetTerm():
		return open
	case own.GetAppliedIndex()+maxLag < leader.GetCommitIndex(), p.lag(s.Node, leader) >= BehindAfter:
		return serving
	}
	return caughtUp
}

type groupKind string

const (
	groupNothing  groupKind = ""
	groupAdd      groupKind = "add learner"
	groupPromote  groupKind = "promote"
	groupRemove   groupKind = "remove"
	groupTransfer groupKind = "transfer leadership to"
)

type groupStep struct {
	kind   groupKind
	server Server
}

// groupView holds the actual members of a Raft group, as its leader sees them, and the members that the
// placement assigns to it.
type groupView struct {
	self             Server
	voters, learners []Server // from the committed configuration
	placed           []Server
	preferred        string
	health           func(Server) health
	candidate        func(node string) candidate
	steady           func(node string) bool
	draining         func(node string) bool
}

// nextGroupStep decides the next change of a group. In this order, it removes unwanted learners, adds missing
// replicas as learners, promotes learners that have caught up, removes unwanted voters, and transfers the
// leadership to the preferred node. The group keeps a healthy majority at every step. A voter is removed
// before its successor is promoted only if that voter is unreachable.
func nextGroupStep(v groupView) groupStep {
	for _, s := range v.learners {
		if !v.wanted(s) {
			return groupStep{groupRemove, s}
		}
	}
	if step, ok := v.addMissing(); ok {
		return step
	}
	unwanted := v.unwantedVoters()
	if ready := slices.IndexFunc(v.learners, func(s Server) bool { return v.health(s) == caughtUp }); ready >= 0 {
		// Remove an unreachable voter before promoting the learner that replaces it. Promoting first would
		// raise the quorum while one of the voters cannot answer.
		for _, s := range unwanted {
			if v.health(s) == unseen && v.mayRemove(s) {
				return groupStep{groupRemove, s}
			}
		}
		return groupStep{groupPromote, v.learners[ready]}
	}
	if v.pending() {
		return groupStep{}
	}
	for _, s := range unwanted {
		switch {
		case s == v.self:
			return v.transferLeadership()
		case v.mayRemove(s):
			return groupStep{groupRemove, s}
		}
	}
	return v.preferredLeader()
}

func (v groupView) wanted(s Server) bool { return slices.Contains(v.placed, s) }
func (v groupView) member(s Server) bool {
	return slices.Contains(v.voters, s) || slices.Contains(v.learners, s)
}

// unwantedVoters returns the voters that are not in the placement, with this node last.
func (v groupView) unwantedVoters() []Server {
	var list []Server
	for _, s := range v.voters {
		if !v.wanted(s) && s != v.self {
			list = append(list, s)
		}
	}
	if !v.wanted(v.self) && slices.Contains(v.voters, v.self) {
		list = append(list, v.self)
	}
	return list
}

// pending reports whether any replica in the placement is not a voter yet.
func (v groupView) pending() bool {
	return slices.ContainsFunc(v.placed, func(s Server) bool { return !slices.Contains(v.voters, s) })
}

// addMissing returns the next step towards adding a replica that is in the placement but not in the group.
// Normally that step adds it as a learner. A group can have only one replica per node, so an older replica on
// the same node is removed first. Such a replica is corrupt, or belongs to a previous data directory of the
// node.
func (v groupView) addMissing() (groupStep, bool) {
	for _, w := range v.placed {
		if v.member(w) {
			continue
		}
		old := slices.IndexFunc(v.voters, func(s Server) bool { return s.Node == w.Node })
		switch {
		case old >= 0 && v.voters[old] == v.self:
			return v.transferLeadership(), true
		case old >= 0 && v.mayRemove(v.voters[old]):
			return groupStep{groupRemove, v.voters[old]}, true
		case old < 0 && v.health(w) >= open:
			return groupStep{groupAdd, w}, true
		}
	}
	return groupStep{}, false
}

// mayRemove reports whether the remaining voters would have a healthy majority without s.
func (v groupView) mayRemove(s Server) bool {
	rest, healthy := 0, 0
	for _, other := range v.voters {
		if other == s {
			continue
		}
		rest++
		if v.health(other) >= serving {
			healthy++
		}
	}
	return rest > 0 && healthy > rest/2
}
