package guarantee

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	writv1 "writ/proto/writ/v1"
)

// Merge combines several nodes' views of the guarantee. The first view must be that of the calling node. A
// precondition is met only if it is met on every node. Its Since field is then the latest Since of all views.
// For an unmet precondition, it is the earliest Since of the views in which it is unmet.
//
// Some preconditions can only be evaluated by each node for itself. They are reported as unknown while a node
// is silent (does not answer). If that node is known to be down, new leaders now check its shards, so only
// those preconditions that belong to the clause "degradation" are reported as unknown.
func Merge(views []*writv1.Guarantee, silent []string, down func(node string) bool, now time.Time) *writv1.Guarantee {
	g := &writv1.Guarantee{Contract: views[0].GetContract(), Silent: silent}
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
			// From each node, keep only the line of the clause's evidence that is about that node, which is
			// the first. The other lines are added again below, once for the whole cluster.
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

// ownEvidence reports whether the evidence that a node gives for a clause begins with a line about that node
// itself.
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
