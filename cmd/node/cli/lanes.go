package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"writ/actors/apps/stored"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// lanesCommand groups the subcommands that inspect and repair lanes.
type lanesCommand struct {
	List   lanesListCommand  `cmd:"" default:"withargs" help:"List the lanes that have undelivered events, and why any are blocked."`
	Show   lanesShowCommand  `cmd:"" help:"Show one lane and its oldest undelivered events."`
	Replay laneAction        `cmd:"" calls:"node.v1.AdminService/ChangeLane" help:"Retry parked lanes, in order, starting with the event that failed. Event IDs do not change."`
	Skip   lanesSkipCommand  `cmd:"" calls:"node.v1.AdminService/ChangeLane" help:"Permanently drop the first event of parked or paused lanes."`
	Pause  lanesPauseCommand `cmd:"" calls:"node.v1.AdminService/ChangeLane" help:"Pause active lanes. If --destination is the only filter, future lanes to it are paused too."`
	Resume laneAction        `cmd:"" calls:"node.v1.AdminService/ChangeLane" help:"Resume paused lanes."`
}

// laneFilter holds the flags that select lanes.
type laneFilter struct {
	target      `embed:""`
	Tenant      string `placeholder:"TENANT" nonempty:"" help:"Only lanes of this tenant. Default: all tenants, but with --entity the token's own."`
	Entity      string `placeholder:"KIND/ID" nonempty:"" help:"Only lanes from this entity."`
	Kind        string `placeholder:"KIND" nonempty:"" help:"Only lanes from entities of this kind."`
	Destination string `placeholder:"KIND[/ID]" nonempty:"" help:"Only lanes to this entity, or to this kind."`
	Reason      string `placeholder:"TEXT" nonempty:"" help:"Only lanes whose reason contains this text."`
}

// resolve converts the flags to a LaneFilter message.
func (f *laneFilter) resolve(ctx context.Context) (*nodev1.LaneFilter, error) {
	kind, id, one := strings.Cut(f.Destination, "/")
	if one && (kind == "" || id == "") {
		return nil, usage("--destination %q: give KIND/ID or KIND, e.g. statement/all or statement", f.Destination)
	}
	out := &nodev1.LaneFilter{Tenant: f.Tenant, SourceKind: f.Kind, DestinationKind: kind, DestinationId: id, Reason: f.Reason}
	return out, f.selectEntity(ctx, f.Entity, &out.Tenant, &out.SourceKind, &out.SourceId)
}

// empty reports whether the filter picks every lane.
func (f *laneFilter) empty() bool { return f.Tenant+f.Entity+f.Kind+f.Destination+f.Reason == "" }

// lanesListCommand lists lanes that have undelivered events.
type lanesListCommand struct {
	laneFilter `embed:""`
	Parked     bool `help:"Only parked and paused lanes."`
	JSON       bool `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *lanesListCommand) Run(ctx context.Context, std streams) error {
	filter, err := c.resolve(ctx)
	if err != nil {
		return err
	}
	table, found := newLaneTable(std.out, c.JSON), false
	if err := adminclient.EachLane(ctx, c.admin, &nodev1.ListLanesRequest{ParkedOnly: c.Parked, Filter: filter}, func(l adminclient.Lane) error {
		note, err := adminclient.SkippedFirst(ctx, c.admin, l)
		if err == nil {
			laneRow(table, l, note)
			found = true
		}
		return err
	}); err != nil {
		return err
	}
	if !found {
		c.noteEntityTenant(ctx, c.Tenant, c.Entity)
	}
	return table.Flush()
}

func newLaneTable(out io.Writer, asJSON bool) *table {
	return newListing(out, asJSON, "SHARD", "TENANT", "SOURCE", "DESTINATION", "WAITING", "STATUS", "ATTEMPTS", "REASON")
}

// laneRow adds a lane to a table. A note, if there is one, replaces the lane's own reason.
func laneRow(table *table, l adminclient.Lane, note string) {
	lane := l.Info.GetLane()
	table.item(l.Info, l.Shard, l.Info.GetSource().GetTenant(), nameOf(l.Info.GetSource()), nameOf(l.Info.GetDestination()),
		l.Waiting(), lane.GetStatus(), lane.GetAttempts(), cmp.Or(note, l.Reason()))
}

// lanesShowCommand shows one lane.
type lanesShowCommand struct {
	target      `embed:""`
	Tenant      string `placeholder:"TENANT" nonempty:"" help:"Tenant of the lane. Default: the token's own."`
	From        string `arg:"" optional:"" placeholder:"KIND/ID" help:"Source, KIND/ID."`
	To          string `arg:"" optional:"" placeholder:"KIND/ID" help:"Destination, KIND/ID."`
	Limit       uint32 `default:"20" help:"Show at most this many events."`
	Payloads    bool   `help:"Show event payloads, as JSON if their type is known."`
	reportFlags `embed:""`
}

func (c *lanesShowCommand) report(ctx context.Context, std streams) (any, error) {
	name, err := c.lane()
	if err != nil {
		return nil, err
	}
	tenant, err := c.cluster.TenantOr(ctx, c.Tenant)
	if err != nil {
		return nil, err
	}
	name.Source.Tenant, name.Destination.Tenant = tenant, tenant
	res, err := c.admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: name, Limit: c.Limit, Payloads: c.Payloads})
	if err != nil {
		return nil, err
	}
	lane := res.GetLane().GetLane()
	fmt.Fprintf(std.out, "%s: %s numbered, %d confirmed, %d skipped, %s\n", lane.GetStatus(),
		count(lane.GetNumbered()-lane.GetBase(), "event"), lane.GetConfirmed()-lane.GetBase(), lane.GetSkipped(), count(lane.GetAttempts(), "refused attempt"))
	if lane.GetReason() != "" {
		fmt.Fprintf(std.out, "reason: %s\n", oneLine(lane.GetReason()))
	}
	if trouble := res.GetLane().GetTrouble(); trouble != "" {
		fmt.Fprintf(std.out, "waits: %s\n", oneLine(trouble))
	}
	if res.Applied != nil {
		fmt.Fprintf(std.out, "the destination has applied %d\n", res.GetApplied())
	}
	for _, row := range res.GetRows() {
		fmt.Fprintln(std.out, eventLine(row, uint64(len(row.GetEvent().GetData()))))
		if c.Payloads && !c.JSON && row.GetEvent() != nil {
			types := c.schemas.Of(stored.KindOf(name, row.GetEvent()))
			fmt.Fprintf(std.out, "    %s\n", types.Payload(row.GetEvent()))
		}
	}
	return res, nil
}

// lane parses the arguments into the name of a lane.
func (c *lanesShowCommand) lane() (name *nodev1.LaneName, err error) {
	name = &nodev1.LaneName{}
	if name.Source, err = parseRef("the source", c.Tenant, c.From); err != nil {
		return nil, err
	}
	if c.To == "" {
		return nil, usage("name the destination, too: writ lanes show %s KIND/ID, e.g. %s statement/all", shellWord(c.From), shellWord(c.From))
	}
	name.Destination, err = parseRef("the destination", c.Tenant, c.To)
	return name, err
}

// parseRef parses text of the form KIND/ID. The parameter "what" names the flag or argument in the error
// message.
func parseRef(what, tenant, text string) (*recordv1.Ref, error) {
	kind, id, ok := strings.Cut(text, "/")
	if !ok || kind == "" || id == "" {
		return nil, usage("%s %q: give KIND/ID, e.g. account/alice", what, text)
	}
	return &recordv1.Ref{Tenant: tenant, Kind: kind, Id: id}, nil
}
