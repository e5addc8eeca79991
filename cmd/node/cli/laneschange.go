package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// laneAction holds the flags of the subcommands that change lanes. Without --yes, these subcommands only list
// the lanes that they would change.
type laneAction struct {
	laneFilter  `embed:""`
	All         bool `help:"Change all lanes. Required if no filter is given."`
	Yes         bool `help:"Apply the change. Without this flag, the matching lanes are only listed."`
	changeFlags `embed:"" set:"json=one JSON object per lane, as it is after the change"`
}

type lanesSkipCommand struct {
	laneAction `embed:""`
	Replay     bool `help:"After skipping, replay parked lanes and resume paused ones."`
}

type lanesPauseCommand struct {
	laneAction `embed:""`
	Because    string `default:"paused by an operator" help:"Reason to record with the lane."`
}

// change implements "writ lanes replay" and "writ lanes resume".
func (c *laneAction) change(ctx context.Context, std streams) (any, error) {
	if c.action == "replay" {
		return c.apply(ctx, std, "replay", "parked", adminclient.Change{Action: nodev1.ChangeLaneRequest_REPLAY})
	}
	return c.apply(ctx, std, "resume", "paused", adminclient.Change{Action: nodev1.ChangeLaneRequest_RESUME})
}

// change lists the matching lanes, and skips the event that was first in each at that time. If a lane has advanced
// since, no later event is skipped in its place.
func (c *lanesSkipCommand) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, "skip the first event of", "parked or paused", adminclient.Change{Action: nodev1.ChangeLaneRequest_SKIP, GoOn: c.Replay})
}

func (c *lanesPauseCommand) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, "pause", "active", adminclient.Change{Action: nodev1.ChangeLaneRequest_PAUSE, Because: c.Because})
}

// destination pauses or resumes a whole destination, if the filter names one. It comes before the listing of the
// lanes, so that it takes effect even if a shard is down.
func (c *laneAction) destination(ctx context.Context, std streams, change adminclient.Change, filter *nodev1.LaneFilter) error {
	plan, err := change.PlanDestination(ctx, c.admin, filter)
	if err != nil || len(plan.Items) == 0 {
		return err
	}
	if c.preview {
		fmt.Fprintf(std.err, "with --yes, this would also %s future lanes to %s\n", c.action, cmp.Or(oneLine(c.Destination), "all destinations"))
		return nil
	}
	plan.Apply(ctx)
	printLines(std.err, plan.Warnings)
	return plan.Items[0].Err
}

// lanesShown limits the lanes that a change lists, so that a long list does not bury the summary.
const lanesShown = 20

// apply applies an action to the lanes that match the filter flags and have a suitable status. If it fails
// for one lane, it continues with the others. Without --yes, it only lists the lanes. The parameters "what"
// and "from" are text for the output: the action, such as "resume", and the status, such as "paused".
func (c *laneAction) apply(ctx context.Context, std streams, what, from string, change adminclient.Change) (any, error) {
	if c.empty() && !c.All {
		return nil, usage("say which lanes: --entity, --kind, --destination, --reason, --tenant, or --all")
	}
	filter, err := c.resolve(ctx)
	if err == nil {
		err = c.destination(ctx, std, change, filter)
	}
	if err != nil {
		return nil, err
	}
	plan, err := change.Plan(ctx, c.admin, filter)
	if err != nil {
		return nil, err
	}
	lanes := plan.Items
	if len(lanes) == 0 {
		fmt.Fprintf(std.err, "no %s lane matches\n", from)
		c.noteEntityTenant(ctx, c.Tenant, c.Entity)
		return nil, nil
	}
	var before int // lanes whose first event has already been skipped
	var events uint64
	for _, l := range lanes {
		if l.Note != "" && change.SkipsOnly() {
			before++
		} else {
			events += l.Lane.Waiting()
		}
	}
	if !c.preview {
		plan.Apply(ctx)
	}
	passed, failure := plan.Results()
	if failure != nil {
		fmt.Fprintln(std.err, failure)
	}
	table, failed := newLaneTable(std.out, false), len(lanes)-len(passed)
	var result jsonLines
	for i, l := range passed {
		result = append(result, l.Lane.Info)
		if i < lanesShown {
			laneRow(table, l.Lane, l.Note)
		}
	}
	if more := len(result) - lanesShown; more > 0 {
		fmt.Fprintf(table, "and %d more: see writ lanes list\n", more)
	}
	table.end()
	if before > 0 {
		fmt.Fprintf(std.err, "the first event of %s has already been skipped: replay parked lanes, resume paused ones\n", number(uint64(before), "lane", "lanes"))
	}
	changed := number(uint64(len(result)-before), "lane", "lanes")
	switch {
	case errors.Is(failure, adminclient.ErrUnknown):
		return result, fmt.Errorf("%w for up to %d of %s: run the command again", adminclient.ErrUnknown, failed, count(len(lanes), "lane"))
	case failed > 0:
		return result, fmt.Errorf("%d of %s not changed", failed, count(len(lanes), "lane"))
	case before == len(lanes): // nothing is left to do
	case c.preview:
		fmt.Fprintf(std.err, "would %s %s with %s waiting; add --yes to do it\n", what, changed, count(events, "event"))
	default:
		fmt.Fprintf(std.err, "%s: %s done\n", what, changed)
	}
	return result, nil
}
