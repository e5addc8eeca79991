package cli

import (
	"cmp"
	"context"
	"errors"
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
	Tenant      filterText `placeholder:"TENANT" help:"Only lanes of this tenant. Default: all tenants, but with --entity the token's own."`
	Entity      filterText `placeholder:"KIND/ID" help:"Only lanes from this entity."`
	Kind        filterText `placeholder:"KIND" help:"Only lanes from entities of this kind."`
	Destination filterText `placeholder:"KIND[/ID]" help:"Only lanes to this entity, or to this kind."`
	Reason      filterText `placeholder:"TEXT" help:"Only lanes whose reason contains this text."`
}

// filterText is the value of a filter flag. It is "" if the flag is not given.
type filterText string

// UnmarshalText implements encoding.TextUnmarshaler. It refuses an empty filter, so that an unset shell
// variable does not select everything.
func (f *filterText) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return errors.New("it is empty: give a value, or leave the filter out")
	}
	*f = filterText(text)
	return nil
}

func (f laneFilter) proto() (*nodev1.LaneFilter, error) {
	out := &nodev1.LaneFilter{Tenant: string(f.Tenant), SourceKind: string(f.Kind), Reason: string(f.Reason)}
	if f.Entity != "" {
		ref, err := parseEntity(out.GetTenant(), out.GetSourceKind(), string(f.Entity))
		if err != nil {
			return nil, err
		}
		out.Tenant, out.SourceKind, out.SourceId = ref.GetTenant(), ref.GetKind(), ref.GetId()
	}
	kind, id, one := strings.Cut(string(f.Destination), "/")
	if one && (kind == "" || id == "") {
		return nil, usage("--destination %q: give KIND/ID or KIND, e.g. statement/all or statement", f.Destination)
	}
	out.DestinationKind, out.DestinationId = kind, id
	return out, nil
}

// resolve converts the flags to a LaneFilter message. If --entity is given without --tenant, it uses the
// token's tenant, because the same id can exist in every tenant.
func (f laneFilter) resolve(ctx context.Context, cluster *adminclient.Cluster) (*nodev1.LaneFilter, error) {
	out, err := f.proto()
	if err == nil && f.Entity != "" {
		out.Tenant, err = cluster.TenantOr(ctx, out.GetTenant())
	}
	return out, err
}

// empty reports whether the filter picks every lane.
func (f laneFilter) empty() bool { return f == laneFilter{} }

// parseEntity parses --entity, and checks that it agrees with --kind.
func parseEntity(tenant, kind, text string) (*recordv1.Ref, error) {
	ref, err := parseRef("--entity", tenant, text)
	if err == nil && kind != "" && kind != ref.GetKind() {
		return nil, usage("--entity %q is not of --kind %q: give one of them", text, kind)
	}
	return ref, err
}

// lanesListCommand lists lanes that have undelivered events.
type lanesListCommand struct {
	target     `embed:""`
	laneFilter `embed:""`
	Parked     bool `help:"Only parked and paused lanes."`
	JSON       bool `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *lanesListCommand) Run(ctx context.Context, std streams, admin nodev1.AdminServiceClient) error {
	filter, err := c.resolve(ctx, c.cluster)
	if err != nil {
		return err
	}
	table, found := newLaneTable(std.out, c.JSON), false
	if err := adminclient.EachLane(ctx, admin, &nodev1.ListLanesRequest{ParkedOnly: c.Parked, Filter: filter}, func(l adminclient.Lane) error {
		note, err := adminclient.SkippedFirst(ctx, admin, l)
		if err == nil {
			laneRow(table, l, note)
			found = true
		}
		return err
	}); err != nil {
		return err
	}
	if !found {
		c.noteEntityTenant(ctx, string(c.Tenant), string(c.Entity))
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
	Tenant      filterText `placeholder:"TENANT" help:"Tenant of the lane. Default: the token's own."`
	From        string     `arg:"" optional:"" placeholder:"KIND/ID" help:"Source, KIND/ID."`
	To          string     `arg:"" optional:"" placeholder:"KIND/ID" help:"Destination, KIND/ID."`
	Limit       uint32     `default:"20" help:"Show at most this many events."`
	Payloads    bool       `help:"Show event payloads, as JSON if their type is known."`
	reportFlags `embed:""`
}

func (c *lanesShowCommand) report(ctx context.Context, std streams) (any, error) {
	name, err := c.lane()
	if err != nil {
		return nil, err
	}
	tenant, err := c.cluster.TenantOr(ctx, string(c.Tenant))
	if err != nil {
		return nil, err
	}
	name.Source.Tenant, name.Destination.Tenant = tenant, tenant
	res, err := c.cluster.Admin().ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: name, Limit: c.Limit, Payloads: c.Payloads})
	if err != nil {
		return nil, err
	}
	schemas := c.cluster.Schemas(ctx)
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
			types := schemas.Of(stored.KindOf(name, row.GetEvent()))
			fmt.Fprintf(std.out, "    %s\n", types.Payload(row.GetEvent()))
		}
	}
	return res, nil
}

// lane parses the arguments into the name of a lane.
func (c *lanesShowCommand) lane() (name *nodev1.LaneName, err error) {
	name = &nodev1.LaneName{}
	if name.Source, err = parseRef("the source", string(c.Tenant), c.From); err != nil {
		return nil, err
	}
	if c.To == "" {
		return nil, usage("name the destination, too: writ lanes show %s KIND/ID, e.g. %s statement/all", shellWord(c.From), shellWord(c.From))
	}
	name.Destination, err = parseRef("the destination", string(c.Tenant), c.To)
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
