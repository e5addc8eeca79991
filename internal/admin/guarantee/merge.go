package guarantee

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	writv1 "writ/proto/writ/v1"
)

// Merge puts views together: a precondition is met if it is on every node, since
// the last of them; if not, it is not met since the first. One of which a node has
// the only evidence is unknown, since now, while that node is silent.
// A node that is down leads nothing, and what it knew of the shards that it led their
// new leaders find, if there are any: then it tells of its replicas and its disk only.
// The first view is that of the node that asks.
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
			if !pre.GetAdvisory() { // all nodes derive it from the same meta state
				add(by[pre.GetName()], pre)
			}
		}
		for _, c := range v.GetClauses() {
			// The first lines are the node's own; the others are made again.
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

// connected reports whether a node sees a leader of every group, so that a node that
// is down for it has successors: it may itself be the one that is cut off.
func connected(view *writv1.Guarantee) bool {
	met := 0
	for _, pre := range view.GetPreconditions() {
		if (pre.GetName() == "leaders_known" || pre.GetName() == "meta_group") && pre.GetMet() {
			met++
		}
	}
	return met == 2
}

// ownEvidence reports whether the first line of a clause's evidence tells of one
// node.
func ownEvidence(c clause) bool {
	return c == clauseScope || c == clauseReplay || c == clauseBoundary
}

// add adds one node's view of a precondition to what is known.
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
