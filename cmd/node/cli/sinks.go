package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/base/syncutil"
	"writ/connectors"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// sinksCommand groups the subcommands for sinks.
type sinksCommand struct {
	Shared definitionCommands[ofSinks] `embed:""`
	Settle sinksSettleCommand          `cmd:"" calls:"node.v1.AdminService/SettleCall" help:"List a sink's calls whose outcome is unknown, or resolve them."`
	GiveUp sinksGiveUpCommand          `cmd:"" help:"List a sink's open calls, or stop their attempts."`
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
	fmt.Fprintf(out, "events: %s\nwaiting: %v\n", adminclient.CountsText(sums.GetBySink()[name]), b)
	if b.Reason != "" {
		fmt.Fprintf(out, "  %s\n  \"writ lanes list --destination %s\" has the reason of each lane\n", oneLine(b.Reason), name)
	}
	if b.Unknown > 0 {
		fmt.Fprintf(out, "unknown: %s, see \"writ sinks settle %s\"\n", count(b.Unknown, "call"), name)
	}
	return nil
}

// awaitCalls waits until a paused sink has no running calls, and warns if that takes too long.
func awaitCalls(ctx context.Context, admin nodev1.AdminServiceClient, out io.Writer, name string) {
	ctx, cancel := context.WithTimeout(ctx, connectors.DefaultTimeout+5*time.Second)
	defer cancel()
	for first := true; first || syncutil.Sleep(ctx, 200*time.Millisecond); first = false {
		list, err := adminclient.Definitions(ctx, admin, nodev1.Definition_SINK, name, false)
		if err != nil || len(list) == 0 {
			break
		}
		if list[0].GetRunningCalls() == 0 {
			return
		}
		if first {
			fmt.Fprintf(out, "waiting for %s to finish\n", count(uint64(list[0].GetRunningCalls()), "running call"))
		}
	}
	fmt.Fprintf(out, "warning: calls of sink %s may still be running: repeat this command to wait for them\n", name)
}

// isNamed reports whether an operator has typed a call's id or its idempotency key. It ignores case in a UUID, but
// not in a key that the handler chose.
func isNamed(call *sinkv1.Call, typed string) bool {
	typed = strings.TrimSpace(typed)
	return typed != "" && slices.ContainsFunc([]string{call.GetEventId(), call.GetIdempotencyKey()}, func(id string) bool {
		return id == typed || strings.EqualFold(id, typed) && len(id) == 36 && strings.Count(id, "-") == 4
	})
}
