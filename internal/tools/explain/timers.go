package explain

import (
	"context"
	"time"

	"writ/internal/tools/adminclient"

	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// timersShown limits how many timers are fetched when an entity is explained.
const timersShown = 100

// timers explains an entity's timers.
func (x *explainer) timers(ctx context.Context, ref *recordv1.Ref, shard uint32) {
	list, err := adminclient.Timers(ctx, x.admin, &nodev1.ListTimersRequest{Shard: shard, Tenant: ref.GetTenant(), Kind: ref.GetKind(), Id: ref.GetId(), Limit: timersShown, WithoutSagas: true})
	if err != nil {
		x.found.add("Its timers could not be listed: %s", adminclient.Plain(err.Error()))
	}
	for _, t := range list {
		timer := t.GetTimer()
		if record.RoleOf(t.GetName(), timer) == record.OpenSaga && t.GetProblem() == "parked" { // its timeline says so
			continue
		}
		due := time.Unix(0, timer.GetDue()).UTC().Format(time.RFC3339)
		var found *finding
		if reply := timer.GetReply(); reply != nil {
			found = x.found.add("The reply to %s with key %q is pending since %s; timer %q ends it at %s.", timer.GetMessage().GetType(), reply.GetKey().GetKey(), ago(reply.GetSince()), t.GetName(), due)
		} else {
			found = x.found.add("Timer %q sends %s, due %s.", t.GetName(), timer.GetMessage().GetType(), due)
		}
		addTimerProblem(found, t)
	}
	if len(list) == timersShown {
		x.found.add(`It may have more timers: see "writ timers list --entity".`)
	}
}

// addTimerProblem says why a timer has not fired, if it should have.
func addTimerProblem(under *finding, t *nodev1.TimerInfo) {
	switch problem, reason := t.GetProblem(), adminclient.TimerReason(t); {
	case problem == "parked":
		under.add(`It is parked: %s. Fix the cause, then run "writ timers retry".`, reason)
	case problem == "rejected":
		under.add("Its last firing was %s. The series continues.", reason)
	case problem == "ahead":
		under.add("It is too far ahead: %s.", reason)
	case reason != "":
		under.add("It is %v late: %s.", time.Duration(t.GetLate()).Round(time.Second), reason)
	}
}
