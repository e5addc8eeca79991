package guarantee

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

// Merge combines several nodes' reports (views) on whether the preconditions of Writ's guarantee are met. The
// first view must be that of the calling node. A precondition is met only if it is met on every node. Its
// Since field is then the latest Since of all views. For an unmet precondition, it is the earliest Since of
// the views in which it is unmet.
//
// Some preconditions can only be evaluated by each node for itself, so they are reported as unknown while a
// node is silent (does not answer). A silent node that is known to be down is an exception, because other
// nodes now lead and check its shards. It makes only the preconditions of the guarantee's "degradation"
// clause unknown.
func Merge(views []*writv1.Guarantee, silent []string, down func(node string) bool, now time.Time) *writv1.Guarantee {
	g := &writv1.Guarantee{Contract: views[0].GetContract(), Silent: silent, Problems: MergeProblems(views, silent, now)}
	evidence := map[clause][]string{}
	by := map[string]*writv1.Precondition{}
	for _, v := range views {
		g.Nodes = append(g.Nodes, v.GetNodes()...)
		for _, pre := range v.GetPreconditions() {
			if by[pre.GetName()] == nil {
				by[pre.GetName()] = proto.CloneOf(pre)
				g.Preconditions = append(g.Preconditions, by[pre.GetName()])
				continue
			}
			// An advisory precondition, which only warns of a risk, needs no merging: all nodes derive it
			// from the same meta state, so the first node's view is kept.
			if !pre.GetAdvisory() {
				add(by[pre.GetName()], pre)
			}
		}
		for _, c := range v.GetClauses() {
			// Each clause of the guarantee comes with lines of supporting text (evidence). Keep only the
			// first line, which is about the reporting node. The other lines are about the whole cluster, and
			// are added once below.
			if own := ownEvidence(clause(c.GetName())); own && len(c.GetEvidence()) > 0 {
				evidence[clause(c.GetName())] = append(evidence[clause(c.GetName())], c.GetEvidence()[0])
			}
		}
	}
	evidence[clauseBoundary] = append(evidence[clauseBoundary], sinkEvidenceIn(views[0])...)
	gone := func(node string) bool { return connected(views[0]) && down(node) }
	for _, pre := range preconditions() {
		for _, node := range silent {
			if view := by[pre.name]; view != nil && pre.own && (pre.clause == clauseDegradation || !gone(node)) {
				add(view, &writv1.Precondition{Unknown: true, Since: timestamppb.New(now), Reasons: []string{node + ": no answer"}})
			}
		}
	}
	conclude(g, evidence)
	return g
}

// MergeProblems returns the problems of all views, and one for each silent node.
func MergeProblems(views []*writv1.Guarantee, silent []string, now time.Time) []*writv1.Problem {
	var all problems
	for _, v := range views {
		all = append(all, v.GetProblems()...)
	}
	for _, node := range silent {
		p := NodeDown(node)
		p.ReportedBy, p.Since = views[0].GetNodes(), timestamppb.New(now)
		all = append(all, p)
	}
	return problem.Merge(all)
}

// NodeDown returns the problem of a node that does not answer.
func NodeDown(node string) *writv1.Problem {
	return problem.New(problem.NodeDown, &writv1.Subject{Node: node}, "it does not answer, so its own problems are not listed")
}

// connected reports whether the node that produced view sees a leader for every shard and for the meta group.
// Only then can it assume that the shards of a node that seems down have been taken over. Otherwise it may
// itself be the node that is cut off.
func connected(view *writv1.Guarantee) bool {
	met := 0
	for _, pre := range view.GetPreconditions() {
		if (pre.GetName() == "leaders_known" || pre.GetName() == "meta_group") && pre.GetMet() {
			met++
		}
	}
	return met == 2
}

// ownEvidence reports whether the first line of a clause's evidence is about the node that reported it. A
// clause is one part of Writ's guarantee, and its evidence is the text that supports the clause's status.
func ownEvidence(c clause) bool {
	return c == clauseScope || c == clauseReplay || c == clauseBoundary
}

// add merges one node's view of a precondition into the combined view, which is its first parameter. The
// combined view stays met only if this node's view is met too.
func add(to, view *writv1.Precondition) {
	later := view.GetSince().AsTime().After(to.GetSince().AsTime())
	switch {
	case to.GetMet() && !view.GetMet():
		to.Met, to.Unknown, to.Since = false, view.GetUnknown(), view.GetSince()
	case to.GetMet() && later, !to.GetMet() && !view.GetMet() && !later:
		to.Since = view.GetSince()
	}
	to.Reasons = append(to.Reasons, view.GetReasons()...)
}
