package guarantee

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Judge computes one node's view of the guarantee, and tracks since when each precondition has been met or
// unmet. It is not safe for concurrent use.
type Judge struct {
	node   string
	log    *slog.Logger
	states map[string]conditionState
	// since holds the time at which each current problem was first seen.
	since map[problem.Key]time.Time
}

// NewJudge returns a Judge that logs whenever a precondition of Writ's guarantee becomes met or unmet.
func NewJudge(node string, log *slog.Logger) *Judge {
	return &Judge{node: node, log: log, states: map[string]conditionState{}}
}

// conditionState is the state of a precondition, and when it last changed.
type conditionState struct {
	reason string
	since  time.Time
}

// View returns this node's view of Writ's guarantee, given what the node has observed: which preconditions
// are met, and therefore which clauses of the guarantee hold.
func (j *Judge) View(o Observation, now time.Time) *writv1.Guarantee {
	g := &writv1.Guarantee{Nodes: []string{j.node}, Contract: contractView(o)}
	var all problems
	for _, pre := range preconditions() {
		found := pre.problems(o)
		all = append(all, found...)
		reason := reasonOf(found)
		st, known := j.states[pre.name]
		if !known || (st.reason == "") != (reason == "") {
			st.since = now
			j.logChange(pre.name, reason, known)
		}
		st.reason = reason
		j.states[pre.name] = st
		view := &writv1.Precondition{Name: pre.name, About: pre.about, Met: reason == "", Since: timestamppb.New(st.since), Advisory: pre.clause == advisory}
		if reason != "" {
			view.Reasons = []string{j.node + ": " + reason}
		}
		g.Preconditions = append(g.Preconditions, view)
	}
	g.Problems = j.date(problem.Limit(problem.Merge(append(all, o.Others...))), now)
	conclude(g, map[clause][]string{
		clauseScope: scopeEvidence(j.node, o), clauseReplay: replayEvidence(j.node, o),
		clauseBoundary: append(boundaryEvidence(j.node, o), sinkEvidence(o)...),
	})
	return g
}

// date marks the problems as reported by this node, each since the time at which it was first seen.
func (j *Judge) date(list problems, now time.Time) problems {
	since := make(map[problem.Key]time.Time, len(list))
	for _, p := range list {
		key := problem.KeyOf(p)
		since[key] = cmp.Or(j.since[key], now)
		p.ReportedBy, p.Since = []string{j.node}, timestamppb.New(since[key])
	}
	j.since = since
	return list
}

func (j *Judge) logChange(name, reason string, known bool) {
	switch {
	case reason != "" && known:
		j.log.Warn("a precondition of the guarantee is not met", slog.String("precondition", name), slog.String("reason", reason))
	case reason == "" && known:
		j.log.Info("a precondition of the guarantee is met again", slog.String("precondition", name))
	}
}

// WantedReplicas returns how many voters each shard should have. That is the replication factor, or the
// number of nodes if there are fewer.
func WantedReplicas(state *nodev1.MetaState) int {
	nodes := 0
	for _, entry := range state.GetNodes() {
		if entry.GetState() != nodev1.NodeEntry_REMOVED {
			nodes++
		}
	}
	return min(nodes, int(state.GetReplication()))
}

// contractView converts the contract to the form that clients see.
func contractView(o Observation) *writv1.Contract {
	if o.Contract == nil {
		return nil
	}
	view := &writv1.Contract{
		Window:       durationpb.New(time.Duration(o.Contract.GetWindow())),
		RetryHorizon: durationpb.New(time.Duration(o.Contract.GetRetryHorizon())),
		Replication:  uint32(o.Replicate),
		WindowByKind: map[string]*durationpb.Duration{},
	}
	for kind, window := range o.Windows {
		view.WindowByKind[kind] = durationpb.New(window)
	}
	return view
}

func scopeEvidence(node string, o Observation) []string {
	var effects, keys uint64
	counted := 0
	var oldest time.Time
	for _, v := range o.Audits {
		if v.Finished.IsZero() {
			continue
		}
		counted++
		effects, keys = effects+v.Effects, keys+v.Keys
		if oldest.IsZero() || v.Finished.Before(oldest) {
			oldest = v.Finished
		}
	}
	if counted == 0 {
		return []string{node + ": none of the shards that this node leads has been recounted yet"}
	}
	return []string{fmt.Sprintf("%s: effects %d, keys %d, shards led here %d, recounted since %s", node, effects, keys, counted, oldest.UTC().Format(time.RFC3339))}
}

func replayEvidence(node string, o Observation) []string {
	counted := 0
	for _, v := range o.Audits {
		if !v.Compared.IsZero() {
			counted++
		}
	}
	return []string{fmt.Sprintf("%s: shards led here whose replicas were compared at one index: %d", node, counted)}
}

func boundaryEvidence(node string, o Observation) []string {
	var checked uint64
	for _, v := range o.Audits {
		checked += v.LanesChecked
	}
	return []string{fmt.Sprintf("%s: ends of lanes that were compared with the other end: %d", node, checked)}
}

// conclude adds the clauses of the guarantee to g. A clause holds if all its preconditions in g are met, and
// the guarantee holds if all its clauses do.
func conclude(g *writv1.Guarantee, evidence map[clause][]string) {
	by := map[string]*writv1.Precondition{}
	for _, pre := range g.GetPreconditions() {
		by[pre.GetName()] = pre
	}
	evidence[clauseWindow] = windowEvidence(g.GetContract())
	for _, pre := range g.GetPreconditions() {
		if pre.GetAdvisory() && len(pre.GetReasons()) > 0 {
			evidence[clauseDegradation] = append(evidence[clauseDegradation], "warning: "+pre.GetReasons()[0])
		}
	}
	g.Held = len(by) > 0
	for _, promise := range promises() {
		c := &writv1.Clause{Name: string(promise.clause), Promise: promise.text, Held: true, Evidence: evidence[promise.clause]}
		var since time.Time
		for _, pre := range preconditions() {
			view := by[pre.name]
			if pre.clause != promise.clause || view == nil {
				continue
			}
			at := view.GetSince().AsTime()
			switch {
			case view.GetMet():
				if c.Held && at.After(since) {
					since = at
				}
				c.Evidence = append(c.Evidence, pre.about)
			// This precondition is unmet, so the guarantee's clause is violated. The violation dates from the
			// earliest time at which one of the clause's preconditions became unmet.
			case c.Held || at.Before(since):
				since = at
				c.Held = false
			}
			if !view.GetMet() {
				if view.GetUnknown() {
					c.Unknown = append(c.Unknown, pre.name)
				} else {
					c.Violated = append(c.Violated, pre.name)
				}
				for _, reason := range view.GetReasons() {
					// Skip duplicates, because a node that does not answer causes the same reason for several
					// preconditions.
					if !slices.Contains(c.Evidence, reason) {
						c.Evidence = append(c.Evidence, reason)
					}
				}
			}
		}
		c.Since = timestamppb.New(since)
		g.Clauses = append(g.Clauses, c)
		g.Held = g.Held && c.Held
	}
}

func windowEvidence(c *writv1.Contract) []string {
	if c == nil {
		return nil
	}
	out := []string{fmt.Sprintf("window %v, retry horizon %v", c.GetWindow().AsDuration(), c.GetRetryHorizon().AsDuration())}
	for _, kind := range slices.Sorted(maps.Keys(c.GetWindowByKind())) {
		if d := c.GetWindowByKind()[kind].AsDuration(); d != c.GetWindow().AsDuration() {
			out = append(out, fmt.Sprintf("window of kind %s: %v", kind, d))
		}
	}
	return out
}

// sinkEvidence returns one line for each sink, which states the guarantee that it can give.
func sinkEvidence(o Observation) (lines []string) {
	for _, s := range o.Sinks {
		lines = append(lines, fmt.Sprintf("%s%s (%s): %s", sinkLine, s.GetName(), s.GetType(), s.GetPromise()))
	}
	return lines
}

const sinkLine = "sink "

// sinkEvidenceIn returns the lines of evidence that state each sink's guarantee (see [sinkEvidence]). All
// nodes report the same lines, so one node's view is enough.
func sinkEvidenceIn(view *writv1.Guarantee) (lines []string) {
	for _, c := range view.GetClauses() {
		for _, line := range c.GetEvidence() {
			if strings.HasPrefix(line, sinkLine) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}
