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

// actionsFor returns the repair actions that apply to a lane, the most common first. It omits "replay" if the
// lane is parked on a sink call whose outcome is unknown, because the lane would only park again.
func actionsFor(l adminclient.Lane) []string {
	actions := []string{}
	if l.State() == adminclient.Unknown {
		actions = append(actions, "settle")
	}
	for _, action := range []string{"replay", "resume", "skip"} {
		if changeOf(action).Fits(l) && (action != "replay" || l.State() != adminclient.Unknown) {
			actions = append(actions, action)
		}
	}
	return actions
}

func (c *console) lanes(ctx context.Context, q url.Values) (any, error) {
	filter, err := filterOf(q)
	if err != nil {
		return nil, err
	}
	cluster, err := c.status(ctx)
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
	cluster, err := c.status(ctx)
	to := l.Info.GetDestination()
	pauses := slices.DeleteFunc(adminclient.Pauses(cluster.GetMeta()), func(c adminclient.Warning) bool {
		p := c.Paused
		return p != nil && (cmp.Or(p.Tenant, to.GetTenant()) != to.GetTenant() || cmp.Or(p.Sink, p.Destination) != to.GetKind() && p.Destination != adminclient.NameOf(to))
	})
	return object{"lane": laneJSON(l.Lane), "counts": message{l.Info.GetLane()}, "rows": l.rows, "call": message{l.call}, "ledger": message{&sinkv1.Ledger{Ended: l.ended}}, "pauses": pauses}, err
}
