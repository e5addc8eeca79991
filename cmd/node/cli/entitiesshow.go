package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/actors/client"
	"writ/base/model"
)

type entitiesShowCommand struct {
	tenantTarget `embed:""`
	entityFlags  `embed:""`

	Table   string        `placeholder:"NAME" help:"Show the entries of this table in the place of the history. The token needs the permission view."`
	From    string        `placeholder:"KEY" requires:"table" help:"With --table: the first key to show."`
	Limit   uint32        `default:"20" help:"Maximum length of each list, up to 1000."`
	Stale   bool          `help:"Read from any replica instead of the leader. The result may be out of date."`
	Timeout time.Duration `help:"How long to retry. Default: 60s, or 5s if no node is reachable."`
	JSON    bool          `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *entitiesShowCommand) Run(ctx context.Context, std streams) error {
	types := c.schemas.Of(c.Kind)
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := c.client.Show(ctx, c.Kind, c.ID, client.ShowOptions{Limit: c.Limit, Stale: c.Stale, Table: c.Table, From: string(stored.ParseKey(c.From))})
	if err != nil {
		return err
	}
	h := stored.CommandHistoryOf(res, nil)
	c.doubtTenant(ctx, std, c.Kind, h.Version == 0 || c.Table != "" && len(res.GetEntries()) == 0)
	if state := res.GetEntity().GetState(); state != nil {
		h.State = types.JSON(state)
	}
	h.Entries = stored.EntriesOf(res, func(value *anypb.Any) any { return types.JSON(value) })
	if c.JSON {
		return printJSON(std.out, h)
	}
	if c.Table != "" {
		caveats(std.err, c.Stale, res.GetAge().AsDuration(), 0)
		return c.printEntries(std, h)
	}
	err = printHistory(std.out, c.Kind, h)
	if h.Version == 0 {
		fmt.Fprintln(std.err, "the entity has not received any command or event yet; check the ID")
	}
	if len(h.More) > 0 {
		fmt.Fprintf(std.err, "truncated at --limit: %s\n", strings.Join(h.More, ", "))
	}
	if h.Sampled {
		fmt.Fprintln(std.err, "the entity has too many keys to scan: later commands may be missing")
	}
	caveats(std.err, c.Stale, res.GetAge().AsDuration(), 0)
	return err
}

func (c *entitiesShowCommand) printEntries(std streams, h stored.CommandHistory) (err error) {
	if len(h.Entries) == 0 {
		fmt.Fprintf(std.err, "no entries; the tables that have some: %s\n", cmp.Or(strings.Join(h.Tables, ", "), "none"))
		return nil
	}
	table := newTable(std.out, "KEY", "VALUE")
	for _, e := range h.Entries {
		table.row(e.Key, compactJSON(e.Value))
	}
	if err = table.Flush(); h.NextKey != "" {
		fmt.Fprintf(std.err, "there are more: continue with --from=%s\n", shellWord(h.NextKey))
	}
	return err
}

func printHistory(out io.Writer, kind string, h stored.CommandHistory) error {
	table := newTable(out)
	heading := func(i int, cells ...any) {
		if i == 0 {
			table.row()
			table.row(cells...)
		}
	}
	table.row("entity", kind+"/"+h.ID)
	table.row("version", h.Version)
	table.row("state", stateText(h.Entity))
	for _, name := range slices.Sorted(maps.Keys(h.Indexes)) {
		table.row("index "+name, h.Indexes[name])
	}
	if len(h.Tables) > 0 {
		table.row("tables", strings.Join(h.Tables, ", "))
	}
	for i, c := range h.Commands {
		heading(i, "VERSION", "ACCEPTED", "COMMAND", "KEY", "EVENTS", "OUTCOME")
		if model.Unfinished(c.Reason) {
			c.State = "unknown"
		}
		table.row(c.Version, c.AcceptedAt.Format(time.RFC3339), c.Type, cmp.Or(c.Key, fmt.Sprintf("%q", c.KeyBytes)), c.Events, strings.TrimSpace(strings.ToLower(c.State)+" "+c.Reason))
	}
	for i, l := range h.Outgoing {
		heading(i, "EVENTS TO", "EMITTED", "WAITING", "LANE", "NEXT")
		table.row(l.Kind+"/"+l.ID, l.Events, l.Waiting, strings.ToLower(l.Status), cmp.Or(l.NextType, "-"))
	}
	for i, l := range h.Incoming {
		heading(i, "EVENTS FROM", "APPLIED")
		table.row(l.Kind+"/"+l.ID, l.Events)
	}
	for i, t := range h.Timers {
		heading(i, "TIMER", "MESSAGE", "DUE")
		due := t.Due.Format(time.RFC3339)
		if t.Every > 0 {
			due += fmt.Sprintf(", every %v", time.Duration(t.Every*float64(time.Second)))
		}
		if t.Parked {
			due += ", parked"
		}
		table.row(t.Name, t.Type, due)
	}
	return table.Flush()
}
