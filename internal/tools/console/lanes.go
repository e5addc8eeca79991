package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/stored"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const (
	lanesShown  = 200
	eventsShown = 20
)

func filterOf(q url.Values) (*nodev1.LaneFilter, error) {
	f := &nodev1.LaneFilter{Tenant: q.Get("tenant"), Reason: q.Get("reason")}
	for _, name := range []string{q.Get("from"), q.Get("to")} {
		if kind, id, one := strings.Cut(name, "/"); one && (kind == "" || id == "") {
			return nil, invalid("%q: give KIND/ID or KIND, e.g. statement/all or statement", name)
		}
	}
	f.SourceKind, f.SourceId, _ = strings.Cut(q.Get("from"), "/")
	f.DestinationKind, f.DestinationId, _ = strings.Cut(q.Get("to"), "/")
	return f, nil
}

func laneJSON(l adminclient.Lane) object {
	return object{
		"tenant": l.Info.GetSource().GetTenant(), "from": adminclient.NameOf(l.Info.GetSource()), "to": adminclient.NameOf(l.Info.GetDestination()),
		"state": l.State(), "waiting": l.Waiting(), "reason": l.Reason(), "actions": actionsFor(l),
	}
}

func changeOf(action string) adminclient.Change {
	return adminclient.Change{GoOn: true, Action: nodev1.ChangeLaneRequest_Verb(nodev1.ChangeLaneRequest_Verb_value[strings.ToUpper(action)])}
}

// actionsFor returns the repair actions that apply to a lane, the most common first.
func actionsFor(l adminclient.Lane) []string {
	if l.State() == adminclient.Unknown {
		return []string{"settle"}
	}
	return slices.DeleteFunc([]string{"replay", "resume", "skip"}, func(action string) bool { return !changeOf(action).Fits(l) })
}

func (c *console) lanes(ctx context.Context, cluster *nodev1.StatusResponse, q url.Values) (any, error) {
	filter, err := filterOf(q)
	if err != nil {
		return nil, err
	}
	survey := adminclient.SurveyLanes(ctx, c.admin, cluster, filter)
	if len(survey.Lanes) == 0 {
		err = adminclient.CheckKinds(ctx, c.admin, filter.GetSourceKind(), filter.GetDestinationKind())
	}
	list, counts, more := []object{}, map[adminclient.State]int{}, 0
	for _, l := range survey.Lanes {
		counts[l.State()]++
		switch {
		case q.Has("state") && q.Get("state") != string(l.State()):
		case len(list) < lanesShown:
			list = append(list, laneJSON(l))
		default:
			more++
		}
	}
	return object{"lanes": list, "counts": counts, "more": more, "cut": survey.Cut, "missed": survey.Missed, "pauses": adminclient.Pauses(cluster.GetMeta())}, err
}

// shownLane is a lane with its first events and, if it leads to a sink, its calls.
type shownLane struct {
	adminclient.Lane
	rows  []object
	call  *sinkv1.Call
	ended []*sinkv1.Call
}

func (c *console) show(ctx context.Context, q url.Values, rows uint32) (l shownLane, err error) {
	name := &nodev1.LaneName{}
	if name.Source, err = refOf(q, q.Get("from")); err != nil {
		return l, err
	}
	if name.Destination, err = refOf(q, q.Get("to")); err != nil {
		return l, err
	}
	res, err := c.admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: name, Limit: rows, Payloads: true})
	if err != nil {
		return l, err
	}
	l.Info = res.GetLane()
	for _, row := range res.GetRows() {
		event := row.GetEvent()
		l.rows = append(l.rows, object{
			"row": row.GetLaneSequence(), "event": fmt.Sprint(row.GetEpoch(), ".", row.GetSequence()), "at": time.Unix(0, row.GetAcceptedAt()),
			"type": event.GetType(), "payload": c.payload(stored.KindOf(name, event), event.GetType(), event.GetData(), shortBytes),
		})
	}
	l.call, l.ended, _ = adminclient.Calls(ctx, c.admin, l.Lane) // ignore errors, so that the lane is shown even if its destination is down
	if rows := res.GetRows(); l.call == nil && len(rows) > 0 {
		l.call = rows[0].GetDirect().GetCall()
	}
	return l, nil
}

func (c *console) lane(ctx context.Context, q url.Values) (any, error) {
	l, err := c.show(ctx, q, eventsShown)
	if err != nil {
		return nil, err
	}
	cluster, err := adminclient.ShardsStatus(ctx, c.admin)
	to := l.Info.GetDestination()
	pauses := slices.DeleteFunc(adminclient.Pauses(cluster.GetMeta()), func(c adminclient.Warning) bool {
		p := c.Paused
		return p != nil && (cmp.Or(p.Tenant, to.GetTenant()) != to.GetTenant() || cmp.Or(p.Sink, p.Destination) != to.GetKind() && p.Destination != adminclient.NameOf(to))
	})
	return object{"lane": laneJSON(l.Lane), "counts": message{l.Info.GetLane()}, "rows": l.rows, "call": message{l.call}, "ledger": message{&sinkv1.Ledger{Ended: l.ended}}, "pauses": pauses}, err
}

func (c *console) planLanes(ctx context.Context, q url.Values, action string) (*preview, error) {
	filter, err := filterOf(q)
	if err != nil {
		return nil, err
	}
	plan, err := changeOf(action).Plan(ctx, c.admin, filter)
	if err != nil {
		return nil, err
	}
	whole, err := changeOf(action).PlanDestination(ctx, c.admin, filter)
	if len(whole.Warnings) > 0 { // otherwise no destination is paused
		plan.Items, plan.Warnings = append(plan.Items, whole.Items...), whole.Warnings
	}
	return &preview{Title: map[string]string{"replay": "Replay parked lanes", "resume": "Resume paused lanes"}[action], Choices: []choice{{Plan: plan}}}, err
}

// planEvent plans the actions "skip" and "settle". Both concern one event and cannot be undone, so the preview shows it.
func (c *console) planEvent(ctx context.Context, q url.Values, action string) (*preview, error) {
	l, err := c.show(ctx, q, 1)
	p := &preview{Title: "Settle this call", Rows: l.rows, Call: &message{l.call}}
	offer := func(v adminclient.Verdict, label string) {
		plan := adminclient.PlanSettle(c.admin, adminclient.UnknownCall{Call: l.call, Lane: l.Lane, Verdict: v})
		p.Choices = append(p.Choices, choice{Plan: plan, Label: label, TakesReply: v.Outcome == sinkv1.Call_TAKEN})
	}
	switch {
	case action == "skip":
		p.Title = "Skip this event"
		p.Choices = []choice{{Plan: changeOf(action).PlanListed(ctx, c.admin, adminclient.Only(l.Info.GetSource(), l.Info.GetDestination()), l.Lane)}}
	case l.State() != adminclient.Unknown:
	case l.call == nil:
		p.Notes = []string{`The sink's record of this call cannot be read. Try again, or see what "writ sinks settle" says.`}
	default:
		p.Notes = []string{"Writ cannot know whether this call took effect. Look up its ID at the receiver before you choose: a wrong choice makes it happen twice or not at all."}
		offer(adminclient.Verdict{Outcome: sinkv1.Call_TAKEN, Reply: []byte(q.Get("reply"))}, "It happened")
		offer(adminclient.Verdict{Outcome: sinkv1.Call_OPEN}, "It did not happen: call again")
		offer(adminclient.Verdict{Outcome: sinkv1.Call_REFUSED}, "It did not happen: give it up")
	}
	return p, err
}
