package adminclient

import (
	"context"
	"slices"
	"strings"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// callsListed limits [Warning.Calls].
const callsListed = 5

// Overview summarizes the state of the cluster.
type Overview struct {
	// Warnings lists what needs attention, the urgent items first.
	Warnings    []Warning    `json:"concerns"`
	Nodes       []Node       `json:"nodes"`
	Shards      []Shard      `json:"shards"`
	Definitions []Definition `json:"definitions"`
	// Waiting counts undelivered events. If Partial is set, there may be more.
	Waiting uint64 `json:"waiting"`
	Partial bool   `json:"partial"`
	// Held reports whether all clauses of the guarantee hold.
	Held bool `json:"held"`
}

// Definition is a sink or a source.
type Definition struct {
	Class  string   `json:"class"`
	Name   string   `json:"name"`
	Type   string   `json:"type"`
	Target string   `json:"target"`
	State  string   `json:"state"`
	Notes  []string `json:"notes"`
}

// Warning shows a group of problems.
type Warning struct {
	Code     string `json:"code"`
	Severity string `json:"severity"`
	Urgent   bool   `json:"urgent"`
	Title    string `json:"title"`
	Text     string `json:"text"`
	Runbook  string `json:"runbook"`
	// Subject is that of the first problem. It says where to find the details.
	Subject *writv1.Subject `json:"subject"`
	Paused  *Pause          `json:"paused,omitempty"`
	// Calls lists the first few lanes of a warning about unknown calls.
	Calls []*nodev1.LaneName `json:"calls,omitempty"`
}

// Pause is a sink, a source or a destination that an operator has paused.
type Pause struct {
	Sink        string `json:"sink,omitempty"`
	Source      string `json:"source,omitempty"`
	Tenant      string `json:"tenant,omitempty"`
	Destination string `json:"to,omitempty"`
}

// Look builds an [Overview] of the cluster.
func Look(ctx context.Context, admin nodev1.AdminServiceClient, cluster *nodev1.StatusResponse, g *writv1.Guarantee) *Overview {
	o := &Overview{Warnings: Warnings(g.GetProblems()), Shards: Shards(cluster, g), Held: g.GetHeld()}
	o.Nodes = nodesOf(cluster, g, o.Shards)
	lanes := SurveyLanes(ctx, admin, cluster, nil)
	o.Partial = lanes.Cut || len(lanes.Missed) > 0
	for _, l := range lanes.Lanes {
		o.Waiting += l.Waiting()
		for i, w := range o.Warnings {
			if w.Code == problem.CallsUnknown && l.State() == Unknown && w.Subject.GetLane() == l.Info.GetDestination().GetKind() && len(w.Calls) < callsListed {
				o.Warnings[i].Text, o.Warnings[i].Calls = "Ask the receiver whether each call took effect, and then settle it.", append(w.Calls, l.name())
			}
		}
	}
	o.definitions(ctx, admin, nodev1.Definition_SINK, lanes)
	o.definitions(ctx, admin, nodev1.Definition_SOURCE, Survey{})
	return o
}

// Warnings returns a warning for each group of problems.
func Warnings(problems []*writv1.Problem) (list []Warning) {
	for _, group := range problem.Groups(problems) {
		var texts []string
		for _, p := range group {
			texts = append(texts, problem.Text(p))
		}
		p, s := group[0], group[0].GetSubject()
		w := Warning{p.GetCode(), problem.Severity(p), p.GetSeverity() == writv1.Problem_CRITICAL, group.Title(), FirstFew(texts), p.GetRunbook(), s, nil, nil}
		if problem.Has(group, problem.DestinationPaused, problem.SinkPaused, problem.SourcePaused) {
			w.Paused = &Pause{s.GetSink(), s.GetSource(), s.GetTenant(), problem.Destination(s)}
		}
		list = append(list, w)
	}
	return list
}

// Pauses returns a warning for each paused destination, sink and source.
func Pauses(meta *nodev1.MetaState) (list []Warning) {
	for _, p := range problem.Merge(problem.Pauses(meta)) {
		list = append(list, Warnings([]*writv1.Problem{p})...)
	}
	return list
}

func (o *Overview) definitions(ctx context.Context, admin nodev1.AdminServiceClient, class nodev1.Definition_Class, lanes Survey) {
	ctx, cancel := context.WithTimeout(ctx, shardWait)
	defer cancel()
	noun := strings.ToLower(class.String())
	list, err := Definitions(ctx, admin, class, "", false)
	if err != nil {
		o.Definitions = append(o.Definitions, Definition{Class: noun, State: "unknown", Notes: []string{Plain(err.Error())}})
	}
	for _, info := range list {
		o.Definitions = append(o.Definitions, Definition{noun, info.GetName(), info.GetType(), info.GetTarget(), DefinitionState(info, lanes), slices.Concat(info.GetProblems(), info.GetWarnings())})
	}
}
