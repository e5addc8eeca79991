package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// laneAction holds the flags of the subcommands that change lanes. Without --yes, these subcommands only list
// the lanes that they would change.
type laneAction struct {
	target      `embed:""`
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
func (c *laneAction) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if c.action == "replay" {
		return c.apply(ctx, std, admin, "replay", "parked", adminclient.Change{Action: nodev1.ChangeLaneRequest_REPLAY})
	}
	if err := c.destination(ctx, std, admin, &nodev1.PauseDestinationRequest{Destination: &nodev1.PausedDestination{}, Resume: true}); err != nil {
		return nil, err
	}
	return c.apply(ctx, std, admin, "resume", "paused", adminclient.Change{Action: nodev1.ChangeLaneRequest_RESUME})
}

// change lists the matching lanes, and skips the event that was first in each at that time. If a lane has advanced
// since, no later event is skipped in its place.
func (c *lanesSkipCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	return c.apply(ctx, std, admin, "skip the first event of", "parked or paused", adminclient.Change{Action: nodev1.ChangeLaneRequest_SKIP, GoOn: c.Replay})
}

func (c *lanesPauseCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if err := c.destination(ctx, std, admin, &nodev1.PauseDestinationRequest{Destination: &nodev1.PausedDestination{Reason: c.Because}}); err != nil {
		return nil, err
	}
	return c.apply(ctx, std, admin, "pause", "active", adminclient.Change{Action: nodev1.ChangeLaneRequest_PAUSE, Because: c.Because})
}

// destination pauses or resumes a whole destination, including lanes to it that are created later. It does
// nothing unless the filter names only a destination. The exception is "resume --all",
// which needs no filter and resumes all destinations. Call it before changing the existing lanes, so
// that a lane that appears meanwhile is not missed.
func (c *laneAction) destination(ctx context.Context, std streams, admin nodev1.AdminServiceClient, req *nodev1.PauseDestinationRequest) error {
	filter, err := c.resolve(ctx, c.cluster)
	if err != nil {
		return err
	}
	everything := c.All && c.empty() && req.GetResume()
	if !everything && (filter.GetDestinationKind() == "" || filter.GetSourceKind() != "" || filter.GetReason() != "") {
		return nil
	}
	if !c.Yes {
		fmt.Fprintf(std.err, "with --yes, this would also %s future lanes to %s\n", c.action, or(oneLine(string(c.Destination)), "all destinations"))
		return nil
	}
	to := req.GetDestination()
	to.Tenant, to.Kind, to.Id = filter.GetTenant(), filter.GetDestinationKind(), filter.GetDestinationId()
	res, err := admin.PauseDestination(ctx, req)
	switch {
	case status.Code(err) == codes.InvalidArgument: // an unknown kind is reported later, when the lanes are listed
		return nil
	case err != nil:
		return err
	}
	for _, paused := range res.GetPaused() {
		fmt.Fprintf(std.err, "events to %s are paused, including those in future lanes\n", oneLine(strings.TrimSuffix(paused.GetKind()+"/"+paused.GetId(), "/")))
	}
	return nil
}

// apply applies an action to the lanes that match the filter flags and have a suitable status. If it fails
// for one lane, it continues with the others. Without --yes, it only lists the lanes. The parameters "what"
// and "from" are text for the output: the action, such as "resume", and the status, such as "paused".
func (c *laneAction) apply(ctx context.Context, std streams, admin nodev1.AdminServiceClient, what, from string, change adminclient.Change) (any, error) {
	if c.empty() && !c.All {
		return nil, usage("say which lanes: --entity, --kind, --destination, --reason, --tenant, or --all")
	}
	filter, err := c.resolve(ctx, c.cluster)
	if err != nil {
		return nil, err
	}
	var lanes []adminclient.Lane
	if err := change.Lanes(ctx, admin, filter, func(l adminclient.Lane) { lanes = append(lanes, l) }); err != nil {
		return nil, err
	}
	if len(lanes) == 0 {
		fmt.Fprintf(std.err, "no %s lane matches\n", from)
		c.noteEntityTenant(ctx, string(c.Tenant), string(c.Entity))
		return nil, nil
	}
	table := newLaneTable(std.out, false)
	table.shown = lanesShown
	failed, inDoubt := 0, false
	var before int // lanes whose first event has already been skipped
	var skippedEvents uint64
	var result jsonLines
	for _, l := range lanes {
		table.note = ""
		if !c.Yes || change.SkipsOnly() {
			// Check whether the lane's first event has already been skipped. With --yes, ignore an error from
			// this check, because repeating a skip is harmless.
			if table.note, err = adminclient.SkippedFirst(ctx, admin, l); err != nil && !c.Yes {
				return nil, err
			}
		}
		switch {
		case table.note != "" && change.SkipsOnly():
			before++
			skippedEvents += l.Waiting()
		case c.Yes:
			if table.note, err = change.Apply(ctx, admin, &l); err != nil {
				failed, inDoubt = failed+1, inDoubt || errors.Is(err, adminclient.ErrUnknown)
				if failed <= lanesShown {
					fmt.Fprintln(std.err, oneLine(fmt.Sprintf("%s to %s: %v", nameOf(l.Info.GetSource()), nameOf(l.Info.GetDestination()), err)))
				}
				continue
			}
		}
		result = append(result, l.Info)
		if err := table.add(l); err != nil {
			return nil, err
		}
	}
	if err := table.flush(); err != nil {
		return nil, err
	}
	if before > 0 {
		fmt.Fprintf(std.err, "the first event of %s has already been skipped: replay parked lanes, resume paused ones\n", number(uint64(before), "lane", "lanes"))
	}
	changed := number(uint64(table.lanes-before), "lane", "lanes")
	switch {
	case inDoubt:
		return result, fmt.Errorf("%w for up to %d of %s: run the command again", adminclient.ErrUnknown, failed, count(len(lanes), "lane"))
	case failed > 0:
		return result, fmt.Errorf("%d of %s not changed", failed, count(len(lanes), "lane"))
	case before == len(lanes): // nothing is left to do
	case !c.Yes:
		fmt.Fprintf(std.err, "would %s %s with %s waiting; add --yes to do it\n", what, changed, count(table.events-skippedEvents, "event"))
	default:
		fmt.Fprintf(std.err, "%s: %s done\n", what, changed)
	}
	return result, nil
}
