package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// MaxListed is the maximum number of timers, or of waiting events, that a node lists per shard.
const MaxListed = 100_000

// Timers lists the timers of one shard.
func Timers(ctx context.Context, admin nodev1.AdminServiceClient, req *nodev1.ListTimersRequest) (list []*nodev1.TimerInfo, err error) {
	stream, err := admin.ListTimers(ctx, req)
	err = Drain(stream, err, func(t *nodev1.TimerInfo) error { list = append(list, t); return nil })
	return list, err
}

// SurveyTimers lists the timers of all shards that match a filter: the parked ones first, and then the others
// by due time. The filter's limit applies to each shard. missed names the shards that did not answer.
func SurveyTimers(ctx context.Context, admin nodev1.AdminServiceClient, cluster *nodev1.StatusResponse, filter *nodev1.ListTimersRequest) (all []*nodev1.TimerInfo, missed []string) {
	parked := func(t *nodev1.TimerInfo) bool { return t.GetProblem() == "parked" }
	all, missed = Gather(ctx, cluster, func(ctx context.Context, shard uint32) ([]*nodev1.TimerInfo, error) {
		req := proto.CloneOf(filter)
		req.Shard = shard
		list, err := Timers(ctx, admin, req)
		if err != nil || filter.GetParkedOnly() {
			return list, err
		}
		req.ParkedOnly = true // a list by due time lacks them
		stopped, err := Timers(ctx, admin, req)
		return append(slices.DeleteFunc(list, parked), stopped...), err
	})
	rank := map[bool]int{false: 1}
	slices.SortStableFunc(all, func(a, b *nodev1.TimerInfo) int {
		return cmp.Or(rank[parked(a)]-rank[parked(b)], cmp.Compare(a.GetTimer().GetDue(), b.GetTimer().GetDue()))
	})
	return all, missed
}

// PlanTimers plans a change of the timers that a filter lists. If name is not empty, it takes only those with that name.
// With an error, the plan has the timers that were listed before it.
func PlanTimers(ctx context.Context, admin nodev1.AdminServiceClient, action nodev1.ChangeTimerRequest_Action, filter *nodev1.ListTimersRequest, name string) (*Plan, error) {
	p := &Plan{}
	return p, EachShard(ctx, admin, func(shard uint32) error {
		filter.Shard, filter.Limit = shard, MaxListed
		list, err := Timers(ctx, admin, filter)
		if err != nil {
			return err
		}
		for _, t := range list {
			// A reset lists the timers with any problem, but is meant only for those that a clock has put too far ahead.
			if name != "" && t.GetName() != name || filter.GetAllProblems() && t.GetProblem() != "ahead" {
				continue
			}
			item := &Item{Name: fmt.Sprintf("timer %q of %s in tenant %s", t.GetName(), NameOf(t.GetEntity()), t.GetEntity().GetTenant()), Timer: t}
			item.send = func(ctx context.Context, dryRun bool) (err error) {
				if !dryRun {
					_, err = admin.ChangeTimer(ctx, &nodev1.ChangeTimerRequest{Entity: t.GetEntity(), Name: t.GetName(), Action: action, Set: t.GetTimer().GetSet()})
				}
				return err
			}
			p.Items = append(p.Items, item)
		}
		if len(list) == MaxListed && filter.GetParkedOnly() {
			return fmt.Errorf("only its first %d timers with problems were listed: run the command again", MaxListed)
		}
		return nil
	})
}

// longestTimerRetry exceeds every delay after which a timer that has not fired is tried again.
const longestTimerRetry = 6 * time.Minute

// TimerReason returns why a timer has not fired, or why its last firing was rejected. It returns "" if there
// is nothing to report.
func TimerReason(t *nodev1.TimerInfo) string {
	if t.GetProblem() == "ahead" {
		return `it was set by a clock that was ahead, and does not fire before the date shown: see "writ timers reset --help"`
	}
	if next := t.GetTimer().GetNext(); t.GetProblem() == "late" && next-t.GetTimer().GetDue()-t.GetLate() > int64(longestTimerRetry) {
		return fmt.Sprintf(`a clock that was ahead has put its next attempt at %s: run "writ timers retry" with --entity and --name`,
			time.Unix(0, next).UTC().Format(time.RFC3339))
	}
	if reason := t.GetTimer().GetReason(); reason != "" || t.GetProblem() == "" {
		return reason
	}
	return "it has not been tried yet: its shard is overloaded, its entity's handler hangs, or timers are paused after a restore"
}

// TimerRepeats says how a timer repeats, and is empty if it does not.
func TimerRepeats(timer *recordv1.Timer) string {
	switch c := timer.GetCalendar(); {
	case timer.GetEvery() > 0:
		return time.Duration(timer.GetEvery()).String()
	case c.GetMonths() > 0:
		return count(c.GetMonths(), "month") + " in " + cmp.Or(c.GetZone(), "UTC")
	case c != nil:
		return fmt.Sprintf("cron %s in %s", c.GetCron(), cmp.Or(c.GetZone(), "UTC"))
	}
	return ""
}
