package cli

import (
	"context"
	"fmt"
	"time"

	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// outboxCommand groups the subcommands for outboxes.
type outboxCommand struct {
	List outboxListCommand `cmd:"" default:"withargs" help:"List the events that their destinations have not acknowledged."`
}

// outboxListCommand lists unacknowledged events.
type outboxListCommand struct {
	laneFilter `embed:""`
	Limit      uint32 `default:"1000" help:"Print at most this many events per shard."`
	JSON       bool   `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *outboxListCommand) Run(ctx context.Context, std streams) error {
	filter, err := c.resolve(ctx)
	if err != nil {
		return err
	}
	found := false
	err = adminclient.EachShard(ctx, c.admin, func(shard uint32) error {
		rows, err := adminclient.Outbox(ctx, c.admin, &nodev1.ListOutboxRequest{Shard: shard, Filter: filter, Limit: c.Limit})
		for i := 0; i < len(rows) && err == nil; i++ {
			if r := rows[i]; c.JSON {
				err = printLine(std.out, r)
			} else {
				_, err = fmt.Fprintf(std.out, "%s  %s\n", eventLine(r.GetRow(), r.GetBytes()), r.GetStatus())
			}
			found = true
		}
		return err
	})
	if err != nil || found {
		return err
	}
	c.noteEntityTenant(ctx, c.Tenant, c.Entity)
	if err := adminclient.CheckKinds(ctx, c.admin, filter.GetSourceKind(), filter.GetDestinationKind()); err != nil || c.JSON {
		return err
	}
	text := "no events are waiting"
	if !c.empty() {
		text += " that match the filter"
	}
	_, err = fmt.Fprintln(std.out, text)
	return err
}

// eventLine describes an event in one line: its id, its destination and its age.
func eventLine(row *recordv1.Row, bytes uint64) string {
	event := row.GetEvent().GetType()
	if row.GetEvent() == nil {
		event = "(skipped)"
	}
	if bytes > 0 {
		event += fmt.Sprintf(", %d bytes", bytes)
	}
	if tenant := row.GetSource().GetTenant(); tenant != auth.DefaultTenant {
		event += "  tenant " + tenant
	}
	return oneLine(fmt.Sprintf("%s/%s#%d.%d  to %s/%s position %d  %s  hop %d  %s ago",
		row.GetSource().GetKind(), row.GetSource().GetId(), row.GetEpoch(), row.GetSequence(),
		row.GetDestination().GetKind(), row.GetDestination().GetId(), row.GetLaneSequence(), event, row.GetHops(),
		time.Since(time.Unix(0, row.GetAcceptedAt())).Round(time.Millisecond)))
}
