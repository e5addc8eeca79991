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
