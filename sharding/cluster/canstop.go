package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// maxFollowerLag is how far, in time, a follower may lag behind its leader in applying the log and still
// count as caught up.
const maxFollowerLag = 500 * time.Millisecond

// StopView is what [CheckStop] needs to know about the cluster.
type StopView struct {
	State                    func() *nodev1.MetaState
	MetaVoters, MetaLearners []string
	Reporter                 NodeReporter
}

// CheckStop reports whether the given node can be stopped safely. It can if each of its Raft groups would
// keep a majority of healthy, caught-up voters without it. A voter that does not answer counts as unhealthy.
// CheckStop does not assume that the given node is already down if it does not answer, because the caller may
// be on the minority side of a partition.
func CheckStop(ctx context.Context, node string, view StopView) (*nodev1.StopCheck, error) {
	nodes := slices.Sorted(maps.Keys(view.State().GetNodes()))
	if !slices.Contains(nodes, node) {
		return nil, noSuchNode(view.State(), node)
	}
	c := stopCheck{node: node, earlier: collectReports(ctx, view.Reporter, nodes)}
	if !syncutil.Sleep(ctx, maxFollowerLag) {
		return nil, ctx.Err()
	}
	c.later = collectReports(ctx, view.Reporter, slices.Collect(maps.Keys(c.earlier)))
	reasons := c.reasons(view.State(), view.MetaVoters, view.MetaLearners)
	return &nodev1.StopCheck{Node: node, CanStop: len(reasons) == 0, Reasons: reasons}, nil
}

// collectReports asks nodes for their reports in parallel, and leaves out those that do not answer.
func collectReports(ctx context.Context, reporter NodeReporter, nodes []string) map[string]*nodev1.ReportResponse {
	ctx, cancel := context.WithTimeout(ctx, callTimeoutDead)
	defer cancel()
	answers, errs := make([]*nodev1.ReportResponse, len(nodes)), make([]error, len(nodes))
	each(len(nodes), func(i int) { answers[i], errs[i] = reporter.Report(ctx, nodes[i]) })
	reports := map[string]*nodev1.ReportResponse{}
	for i, node := range nodes {
		if errs[i] == nil {
			reports[node] = answers[i]
		}
	}
	return reports
}

// stopCheck decides whether a node can stop, from two successive rounds of status reports by the nodes. A
// follower counts as caught up if, by the second round, it has reached the point where its leader was in the
// first. A single round would not work, because under load a follower is always slightly behind.
type stopCheck struct {
	node           string
	earlier, later map[string]*nodev1.ReportResponse
}

// reasons returns one message for each Raft group that prevents the node from stopping, because the group has
// no leader or would lose its majority.
func (c stopCheck) reasons(state *nodev1.MetaState, metaVoters, metaLearners []string) (reasons []string) {
	if reason := c.checkMeta(state, metaVoters, metaLearners); reason != "" {
		reasons = append(reasons, "the meta group "+reason)
	}
	// Do not let c.node stop while another node refuses to serve because its binary would misread stored data
	// (StateRefusing), even if the two share no shard. This rule halts a rolling upgrade to a bad binary. It
	// does not apply if c.node itself refuses to serve, because that node must stop to be rolled back.
	refusing := func(r *nodev1.ShardStatus) bool { return r.GetState() == StateRefusing }
	for _, node := range slices.Sorted(maps.Keys(c.later)) {
		shards := c.later[node].GetShards()
		if i := slices.IndexFunc(shards, refusing); i >= 0 && !slices.ContainsFunc(c.later[c.node].GetShards(), refusing) {
			return append(reasons, shards[i].GetReason())
		}
	}
	for _, p := range state.GetShards() {
		groups, origin := []*nodev1.ShardPlacement{p}, ""
		for _, split := range state.GetSplits() {
			// If the shard is splitting and about to be sealed, check its children instead. The seal can
			// happen at any moment, and from then on only the children serve the data.
			if split.GetParent() == p.GetShard() && split.GetPhase() == nodev1.Split_SEALING {
				groups, origin = split.GetChildren(), fmt.Sprintf(" (being split from shard %d)", p.GetShard())
			}
		}
		for _, group := range groups {
			if reason := c.checkShard(group); reason != "" {
				reasons = append(reasons, fmt.Sprintf("shard %d%s %s", group.GetShard(), origin, reason))
			}
		}
	}
	return reasons
}

func (c stopCheck) checkMeta(state *nodev1.MetaState, voters, learners []string) string {
	i := slices.IndexFunc(voters, func(node string) bool { return c.earlier[node].GetMetaLeader() == node })
	if i < 0 {
		return "has no leader"
	}
	leader, version := voters[i], c.earlier[voters[i]].GetMetaVersion()
	if state.GetVersion() < version {
		return "has changes that the node that was asked has not applied yet"
	}
	return c.checkMajority(voters, learners, func(node string) string {
		switch report := c.later[node]; {
		case report.GetMetaLeader() != leader:
			return "does not follow the leader"
		case report.GetMetaVersion() < version:
			return "is catching up"
		}
		return ""
	})
}

func (c stopCheck) checkShard(p *nodev1.ShardPlacement) string {
	leader := shardLeader(c.earlier, p.GetShard())
	current := shardLeader(c.later, p.GetShard())
	if leader == nil || current == nil {
		if slices.Contains(holders(p), c.node) || reportOf(c.earlier[c.node].GetShards(), p.GetShard()) != nil {
			return "has no leader"
		}
		return ""
	}
	return c.checkMajority(current.GetVoters(), slices.Concat(current.GetLearners(), holders(p)), func(node string) string {
		switch r := reportOf(c.later[node].GetShards(), p.GetShard()); {
		case r == nil:
			return "has no replica yet"
		case r.GetState() != stateServing && r.GetState() != StateRefusing: // a refusing replica still votes
			return fmt.Sprintf("reports %q", strings.TrimSuffix(r.GetState()+": "+r.GetReason(), ": "))
		case r.GetLeader() != current.GetLeader():
			return "does not follow the leader"
		case r.GetAppliedIndex() < leader.GetAppliedIndex():
			return fmt.Sprintf("is catching up (%d entries behind)", leader.GetAppliedIndex()-r.GetAppliedIndex())
		}
		return ""
	})
}

// checkMajority returns the reason why a Raft group would lack a majority if c.node stopped, or "" if it
// would keep one. The list "joining" names the nodes that are about to become voters. If c.node is among
// them, it counts as a voter, because it can be promoted at any moment. The function "problem" is called for
// each other voter that has sent a status report, and returns why that voter is unhealthy, or "".
func (c stopCheck) checkMajority(voters, joining []string, problem func(node string) string) string {
	if !slices.Contains(voters, c.node) && !slices.Contains(joining, c.node) {
		return ""
	}
	others := slices.DeleteFunc(slices.Sorted(slices.Values(voters)), func(node string) bool { return node == c.node })
	var problems []string
	for _, node := range others {
		if c.later[node] == nil {
			problems = append(problems, node+" does not answer")
		} else if text := problem(node); text != "" {
			problems = append(problems, node+" "+text)
		}
	}
	healthy, needed := len(others)-len(problems), (len(others)+1)/2+1
	if healthy >= needed {
		return ""
	}
	return fmt.Sprintf("would have %d of the %d voters that it needs: %s",
		healthy, needed, cmp.Or(strings.Join(problems, ", "), "it takes three voters to lose one"))
}

// shardLeader returns the report of the replica that claims to lead a shard in the highest term, or nil.
func shardLeader(reports map[string]*nodev1.ReportResponse, shard uint32) (leader *nodev1.ShardStatus) {
	for node, report := range reports {
		if r := reportOf(report.GetShards(), shard); r.GetLeader() == node && r.GetTerm() >= leader.GetTerm() {
			leader = r
		}
	}
	return leader
}
