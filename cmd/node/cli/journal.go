package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/stored"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
)

// journalCommand groups the subcommands for journals.
type journalCommand struct {
	Read journalReadCommand `cmd:"" help:"Print the entries of an entity's journal, in order and without gaps."`
}

type journalReadCommand struct {
	tenantTarget `embed:""`
	entityFlags  `embed:""`

	Journal string        `help:"Name of the journal, if the kind has more than one."`
	Cursor  string        `xor:"start" help:"Continue after the entry that had this cursor."`
	From    uint64        `xor:"start" help:"Start at the entry with this sequence, and fail if it was removed. Default: the oldest entry that is left."`
	Limit   uint64        `help:"Stop after this many entries. Default: no limit."`
	Timeout time.Duration `help:"How long to retry each request. Default: 60s, or 5s if no node is reachable."`
	JSON    bool          `name:"json" help:"Print one JSON object per line, each with an entry and its cursor."`
}

// Run implements the subcommand. It prints page by page: a journal may be larger than memory.
func (c *journalReadCommand) Run(ctx context.Context, std streams) error {
	journal := entity.NewJournal[proto.Message](anyKind(c.Kind), c.Journal)
	opts, printed := client.JournalOptions{Cursor: c.Cursor, From: c.From, PageSize: 5000}, uint64(0)
	for more := true; more; {
		if c.Limit > 0 {
			opts.PageSize = uint32(min(uint64(opts.PageSize), c.Limit-printed))
		}
		one, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
		page, err := client.ReadJournalPage(one, c.client, journal, c.ID, opts)
		cancel()
		c.cluster.Answered()
		if err != nil {
			return err
		}
		if opts.Cursor == "" && opts.From == 0 && page.First > 1 {
			fmt.Fprintf(std.err, "retention has removed entries 1 to %d\n", page.First-1)
		}
		if err := c.print(std.out, c.schemas.Of(c.Kind), page.Entries); err != nil {
			return err
		}
		printed += uint64(len(page.Entries))
		opts.Cursor, opts.From, more = page.Cursor, 0, page.More() && printed != c.Limit
	}
	c.doubtTenant(ctx, std, c.Kind, printed == 0)
	fmt.Fprintf(std.err, "%d read; continue with --cursor %s\n", printed, opts.Cursor)
	return nil
}

func (c *journalReadCommand) print(to io.Writer, types *adminclient.Types, entries []client.JournalEntry[proto.Message]) error {
	out := bufio.NewWriter(to) // Flush returns the first write error
	for _, e := range entries {
		if event := types.JSON(e.Event); c.JSON {
			fmt.Fprintln(out, compactJSON(stored.JournalEntry{Sequence: e.Sequence, Time: e.Time, Version: e.Version, Event: event, Cursor: e.Cursor}))
		} else {
			fmt.Fprintln(out, rowText(e.Sequence, e.Time.Format(time.RFC3339), compactJSON(event)))
		}
	}
	return out.Flush()
}
