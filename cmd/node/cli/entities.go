package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/stored"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
)

// entitiesCommand groups the subcommands that list and inspect entities.
type entitiesCommand struct {
	List  entitiesListCommand  `cmd:"" help:"List the entities of a kind, by prefix or index."`
	Count entitiesCountCommand `cmd:"" help:"Count the entities of a kind."`
	Types entitiesTypesCommand `cmd:"" help:"Count the stored states, tables and journal entries of all tenants by message type."`
	Check entitiesCheckCommand `cmd:"" help:"List the stored values of all tenants that do not fit the types of their fields. Exits with 1 if there are any."`
	Show  entitiesShowCommand  `cmd:"" help:"Show one entity with its latest commands, its events and its timers."`
	Watch entitiesWatchCommand `cmd:"" help:"Stream the changes to a kind, or to one entity."`

	Busiest  entitiesBusiestCommand  `cmd:"" help:"List the entities of all tenants that are busiest now, and what waits for them."`
	Send     entitiesSendCommand     `cmd:"" help:"Start a job that sends one command to every entity of a kind, a prefix or an index value."`
	Rewrite  entitiesRewriteCommand  `cmd:"" help:"Start a job that stores the states and table entries that still have a former message type."`
	Repair   entitiesRepairCommand   `cmd:"" help:"Replace one entity's state or a table entry, take its state and tables from a backup, or delete it. Shows the difference first."`
	Commands entitiesCommandsCommand `cmd:"" help:"Search the remembered commands of a kind by key, time and outcome."`
}

// anyKind names a kind without specifying the Go type of its state. The command line uses it because this
// binary may not have that type.
type anyKind = entity.Name[proto.Message]

// selectionFlags select entities of a kind.
type selectionFlags struct {
	tenantTarget `embed:""`

	Kind    string        `required:"" help:"Kind of the entities, e.g. account."`
	Prefix  string        `help:"Only entities whose ID starts with this prefix."`
	Index   string        `help:"Only entities that have a value in this index."`
	Value   string        `placeholder:"VALUE" nonempty:"" help:"With --index: only this exact value."`
	From    string        `help:"With --index: lower bound, inclusive, compared as text."`
	To      string        `help:"With --index: upper bound, exclusive, compared as text."`
	Partial bool          `help:"Answer even if the index, or the first revision of a read model, is still being built."`
	Deleted bool          `help:"Include deleted entities."`
	Stale   bool          `help:"Read from any replica instead of the leader. The result may be out of date."`
	Timeout time.Duration `help:"How long to retry each request. Default: 60s, or 5s if no node is reachable."`
	JSON    bool          `name:"json" help:"Print one JSON object."`
}

func (f *selectionFlags) options() client.ListOptions {
	return client.ListOptions{
		Prefix: f.Prefix, Index: f.Index, Value: f.Value, AnyValue: f.Value == "", From: f.From, To: f.To,
		Partial: f.Partial, Deleted: f.Deleted, Stale: f.Stale,
	}
}

// caveats prints the age of a result that was read with --stale, and a warning if the index that was used
// does not cover all entities yet.
func caveats(w io.Writer, stale bool, age time.Duration, unindexed uint64) {
	if stale {
		fmt.Fprintf(w, "this result was current %v ago\n", age.Round(time.Millisecond))
	}
	if unindexed > 0 {
		fmt.Fprintf(w, "the index lacks %d entities, which were not considered\n", unindexed)
	}
}

type entitiesCountCommand struct {
	selectionFlags `embed:""`
}

// Run implements the subcommand.
func (c *entitiesCountCommand) Run(ctx context.Context, std streams) error {
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	n, err := client.Count(ctx, c.client, anyKind(c.Kind), c.options())
	if err != nil {
		return err
	}
	c.doubtTenant(ctx, std, c.Kind, n.Entities == 0)
	if c.JSON {
		return printJSON(std.out, stored.Count{Count: n.Entities, Age: n.Age.Seconds(), Unindexed: n.Unindexed})
	}
	_, err = fmt.Fprintln(std.out, n.Entities)
	caveats(std.err, c.Stale, n.Age, n.Unindexed)
	return err
}

type entitiesListCommand struct {
	selectionFlags `embed:""`

	States    bool   `help:"Include each entity's state."`
	Limit     uint64 `help:"Stop after this many entities and print a page token. Default: no limit."`
	PageToken string `help:"Continue an earlier listing from its page token."`
}

// Run implements the subcommand. It prints page by page: a list may be larger than memory.
func (c *entitiesListCommand) Run(ctx context.Context, std streams) error {
	all, listed := client.Page[proto.Message]{Next: c.PageToken}, uint64(0)
	for more := true; more; more = all.Next != "" && (c.Limit == 0 || listed < c.Limit) {
		opts := c.options()
		opts.States, opts.PageToken, opts.PageSize = c.States, all.Next, 5000
		if c.Limit > 0 {
			opts.PageSize = uint32(min(uint64(opts.PageSize), c.Limit-listed))
		}
		one, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
		page, err := client.ListPage(one, c.client, anyKind(c.Kind), opts)
		cancel()
		c.cluster.Answered()
		if err != nil {
			if listed > 0 {
				fmt.Fprintf(std.err, "the list is incomplete: continue with --page-token %s\n", all.Next)
			}
			return err
		}
		if err := c.print(std.out, entitiesJSON(c.schemas.Of(c.Kind), page.Entities), listed == 0); err != nil {
			return err
		}
		listed += uint64(len(page.Entities))
		all.Next, all.Age, all.Unindexed = page.Next, max(all.Age, page.Age), max(all.Unindexed, page.Unindexed)
	}
	c.doubtTenant(ctx, std, c.Kind, listed == 0)
	return c.conclude(std, all, listed)
}

const listOpening = `{"entities":[`

func (c *entitiesListCommand) print(to io.Writer, entities []stored.Entity, first bool) error {
	out := bufio.NewWriter(to) // Flush returns the first write error
	table := newTable(out)
	for i, e := range entities {
		switch opens := first && i == 0; {
		case c.JSON && opens:
			fmt.Fprint(out, listOpening, "\n", compactJSON(e))
		case c.JSON:
			fmt.Fprint(out, ",\n", compactJSON(e))
		case opens:
			table.row(c.columns("ID", "VERSION", "VALUE", "STATE")...)
			fallthrough
		default:
			table.row(c.columns(e.ID, e.Version, e.IndexValue, stateText(e))...)
		}
	}
	return cmp.Or(table.Flush(), out.Flush())
}

func (c *entitiesListCommand) columns(id, version, value, state any) []any {
	cells := []any{id, version}
	if c.Index != "" {
		cells = append(cells, value)
	}
	if c.States || c.Deleted {
		cells = append(cells, state)
	}
	return cells
}

func (c *entitiesListCommand) conclude(std streams, all client.Page[proto.Message], listed uint64) error {
	if c.JSON {
		if listed == 0 {
			fmt.Fprint(std.out, listOpening)
		}
		rest := compactJSON(stored.Page{Next: all.Next, Age: all.Age.Seconds(), Unindexed: all.Unindexed})
		_, err := fmt.Fprintf(std.out, "\n],%s\n", rest[1:])
		return err
	}
	fmt.Fprintf(std.err, "%d listed\n", listed)
	if all.Next != "" {
		fmt.Fprintf(std.err, "there may be more: continue with --page-token %s\n", all.Next)
	}
	caveats(std.err, c.Stale, all.Age, all.Unindexed)
	return nil
}

// compactJSON encodes a value on one line. It ignores errors, so pass only values that can be encoded.
func compactJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func stateText(e stored.Entity) string {
	switch {
	case e.Deleted:
		return "deleted"
	case e.State == nil:
		return "-"
	}
	return compactJSON(e.State)
}

func entitiesJSON(m *adminclient.Types, list []client.Entity[proto.Message]) []stored.Entity {
	out := make([]stored.Entity, len(list))
	for i, e := range list {
		out[i] = stored.Entity{ID: e.ID, Version: e.Version, Deleted: e.Deleted, IndexValue: e.IndexValue}
		if e.State != nil {
			out[i].State = m.JSON(e.State)
		}
	}
	return out
}

type entitiesWatchCommand struct {
	tenantTarget `embed:""`

	entityFlag `embed:""`
	Kind       string `help:"Watch all entities of this kind, e.g. account."`
	ID         string `name:"id" placeholder:"ID" nonempty:"" help:"Only this entity."`
	Cursor     string `help:"Continue an earlier watch from its cursor."`
	Existing   bool   `help:"Without --cursor: start by printing all existing entities."`
	Once       bool   `help:"Exit after catching up instead of waiting for more changes."`
	JSON       bool   `name:"json" help:"Print one JSON object per line, each with a batch of entities and its cursor."`
}

func (c *entitiesWatchCommand) resolveEntity() error {
	if c.Entity == nil && c.Kind == "" {
		return usage("give --kind, or --entity KIND/ID")
	}
	return c.split(&c.Kind, &c.ID)
}

// Run implements the subcommand.
func (c *entitiesWatchCommand) Run(ctx context.Context, std streams) error {
	var err error
	cursor, empty := "", true
	for batch, failure := range client.Watch(ctx, c.client, anyKind(c.Kind), client.WatchOptions{ID: c.ID, Cursor: c.Cursor, Existing: c.Existing}) {
		if err = failure; err == nil {
			err = c.print(std.out, stored.Changes{Entities: entitiesJSON(c.schemas.Of(c.Kind), batch.Entities), Cursor: batch.Cursor, CaughtUp: batch.CaughtUp})
		}
		if err != nil {
			break
		}
		cursor, empty = batch.Cursor, empty && len(batch.Entities) == 0
		if batch.CaughtUp {
			c.cluster.Answered()
			if empty {
				c.noteAssumedTenant(ctx, c.cluster.Tenant)
				empty = false
			}
			if c.Once {
				break
			}
		}
	}
	if cursor != "" && !c.JSON {
		fmt.Fprintf(std.err, "continue with --cursor %s\n", cursor)
	}
	if errors.Is(err, context.Canceled) && !c.Once { // Ctrl-C is the normal way to end a watch
		return nil
	}
	return err
}

func (c *entitiesWatchCommand) print(to io.Writer, batch stored.Changes) error {
	if c.JSON {
		return json.NewEncoder(to).Encode(batch)
	}
	out := bufio.NewWriter(to)
	for _, e := range batch.Entities {
		fmt.Fprintln(out, rowText(e.ID, e.Version, stateText(e))) // Flush returns any error
	}
	return out.Flush()
}
