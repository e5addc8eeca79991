package console

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"time"

	"writ/base/record"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

const timersShown = 200

// timers lists the parked timers, followed by the other timers in the order in which they are due.
func (c *console) timers(ctx context.Context, cluster *nodev1.StatusResponse, q url.Values) (_ any, err error) {
	filter := &nodev1.ListTimersRequest{Tenant: q.Get("tenant"), ParkedOnly: q.Has("problems"), AllProblems: q.Has("problems"), Limit: timersShown + 1, WithoutSagas: true}
	filter.Kind, filter.Id, _ = strings.Cut(q.Get("entity"), "/")
	found, missed := adminclient.SurveyTimers(ctx, c.admin, cluster, filter)
	if len(missed) == len(cluster.GetMeta().GetShards()) {
		return nil, errors.New("no shard listed its timers: " + missed[0])
	}
	if len(found) == 0 {
		err = adminclient.CheckKinds(ctx, c.admin, filter.GetKind())
	}
	list := []object{}
	for _, t := range found[:min(len(found), timersShown)] {
		timer := t.GetTimer()
		list = append(list, object{
			"tenant": t.GetEntity().GetTenant(), "entity": adminclient.NameOf(t.GetEntity()), "name": t.GetName(), "type": timer.GetMessage().GetType(),
			"due": time.Unix(0, timer.GetDue()), "repeats": adminclient.TimerRepeats(timer), "reply": record.RoleOf(t.GetName(), timer) == record.PendingReply,
			"problem": t.GetProblem(), "reason": adminclient.TimerReason(t),
		})
	}
	return object{"timers": list, "more": len(found) > timersShown, "missed": missed}, err
}
