package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// sinksCommand groups the subcommands for sinks.
type sinksCommand struct {
	Shared definitionCommands[ofSinks] `embed:""`
	Settle sinksSettleCommand          `cmd:"" help:"List a sink's calls whose outcome is unknown, or resolve one."`
}

// printSink prints a sink's call counts and its backlog.
func printSink(ctx context.Context, admin nodev1.AdminServiceClient, out io.Writer, name string) error {
	sums, err := adminclient.CountCalls(ctx, admin)
	if err != nil {
		return err
	}
	b, err := adminclient.BacklogOf(ctx, admin, name)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "events: %s\nwaiting: %v\n", adminclient.CountsText(sums[name]), b)
	if b.Reason != "" {
		fmt.Fprintf(out, "  %s\n  \"writ lanes list --destination %s\" has the reason of each lane\n", oneLine(b.Reason), name)
	}
	if b.Unknown > 0 {
		fmt.Fprintf(out, "unknown: %s, see \"writ sinks settle %s\"\n", count(b.Unknown, "call"), name)
	}
	return nil
}

// sinksSettleCommand lists a sink's calls whose outcome is unknown, or lets the operator state whether one of
// them took effect.
type sinksSettleCommand struct {
	target      `embed:""`
	Name        string `arg:"" help:"Name of the sink."`
	Event       string `arg:"" optional:"" help:"ID of the event. The receiver was given it as the idempotency key."`
	Happened    bool   `xor:"verdict" help:"The call took effect: continue without repeating it."`
	NotHappened bool   `xor:"verdict" help:"The call had no effect: repeat it."`
	Failed      bool   `xor:"verdict" help:"The call had no effect: give it up. The emitting entity is notified if it handles answers."`
	JSON        bool   `name:"json" help:"List one JSON object per call."`
}

// Run implements the subcommand.
func (c *sinksSettleCommand) Run(ctx context.Context, std streams, admin nodev1.AdminServiceClient) error {
	if (c.Event != "") != (c.Happened || c.NotHappened || c.Failed) {
		return usage("give an event's id with --happened, --not-happened or --failed; \"writ sinks settle %s\" lists the ids", c.Name)
	}
	calls, unrecorded, err := adminclient.UnknownCalls(ctx, admin, c.Name)
	if err != nil {
		return err
	}
	for _, l := range unrecorded {
		fmt.Fprintf(std.err, "warning: the lane from %s to %s of tenant %s is parked at an unknown call whose record is lost: see docs/operate/recover.md#calls-without-a-record\n",
			oneLine(adminclient.NameOf(l.Info.GetSource())), oneLine(adminclient.NameOf(l.Info.GetDestination())), oneLine(l.Info.GetSource().GetTenant()))
	}
	if c.Event == "" && len(calls) == 0 && len(unrecorded) > 0 {
		return nil
	}
	if c.Event == "" {
		return c.list(std, calls)
	}
	at := slices.IndexFunc(calls, func(u adminclient.UnknownCall) bool {
		id, typed := u.GetEventId(), strings.TrimSpace(c.Event)
		return id == typed || id == strings.ToLower(typed) && strings.Count(id, "-") == 4 // ignore case in a UUID, but not in a key that the handler chose
	})
	if at < 0 {
		return fmt.Errorf("no call of event %q is unknown; \"writ sinks settle %s\" lists those that are", c.Event, c.Name)
	}
	u, verdict := calls[at], sinkv1.Call_OPEN
	if c.Happened {
		verdict = sinkv1.Call_TAKEN
	} else if c.Failed {
		verdict = sinkv1.Call_REFUSED
	}
	if err := u.Settle(ctx, admin, verdict); err != nil {
		return err
	}
	fmt.Fprintf(std.err, "the verdict on the call of event %s is recorded, and its lane is replayed\n", u.GetEventId())
	return nil
}

func (c *sinksSettleCommand) list(std streams, calls []adminclient.UnknownCall) (err error) {
	if c.JSON {
		for _, u := range calls {
			err = errors.Join(err, printLine(std.out, u.Call))
		}
		return err
	}
	if len(calls) == 0 {
		fmt.Fprintf(std.err, "no call of sink %s is unknown\n", c.Name)
		return nil
	}
	table := newTable(std.out)
	fmt.Fprintln(table, "EVENT\tTENANT\tEMITTER\tFIRST ATTEMPT\tATTEMPTS\tREASON")
	for _, u := range calls {
		first := "unknown"
		if u.GetFirstAt() != 0 {
			first = time.Unix(0, u.GetFirstAt()).UTC().Format(time.RFC3339)
		}
		err = errors.Join(err, row(table, u.GetEventId(), u.Lane.Info.GetSource().GetTenant(), adminclient.EmitterOf(u.Call), first, u.GetAttempts(), u.GetReason()))
	}
	err = errors.Join(err, table.Flush())
	fmt.Fprintf(std.err, "ask the receiver about each, then: writ sinks settle %s EVENT --happened, --not-happened or --failed\n", c.Name)
	return err
}
