package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// crashesCommand groups the subcommands that list and clear the records of what a node was handling when it
// crashed.
type crashesCommand struct {
	List   crashesListCommand   `cmd:"" default:"withargs" help:"List the work that was in progress when a node crashed, and the commands and queries that are blocked as a result."`
	Forget crashesForgetCommand `cmd:"" calls:"node.v1.AdminService/ForgetCrashes" help:"Clear crash records on all nodes, so that blocked work can run again."`
}

// crashesListCommand lists crashes of all nodes.
type crashesListCommand struct {
	target  `embed:""`
	Refused bool `help:"List only the commands and queries that are blocked."`
	JSON    bool `name:"json" help:"Print one JSON object per node."`
}

// Run implements the subcommand.
func (c *crashesListCommand) Run(ctx context.Context, std streams) error {
	all, failed := adminclient.AskNodes(ctx, c.admin, func(node string) (*nodev1.ListCrashesResponse, error) {
		return c.admin.ListCrashes(ctx, &nodev1.ListCrashesRequest{Node: node})
	})
	if all == nil {
		return failed
	}
	table := newListing(std.out, c.JSON, "NODE", "TIMES", "ELSEWHERE", "LAST", "REFUSED", "WHAT")
	for _, res := range all {
		res.Crashes = slices.DeleteFunc(res.GetCrashes(), func(crash *nodev1.Crash) bool { return c.Refused && !crash.GetRefused() })
		if c.JSON {
			table.item(res)
			continue
		}
		for _, crash := range res.GetCrashes() {
			table.row(res.GetNode(), crash.GetTimes(), crash.GetElsewhere(), timeOr(crash.GetLast(), "-"), crash.GetRefused(), crash.GetWhat())
		}
	}
	return errors.Join(failed, table.Flush())
}

// crashesForgetCommand clears crash records.
type crashesForgetCommand struct {
	target      `embed:""`
	What        string `arg:"" optional:"" help:"The record to clear, exactly as \"writ crashes list\" shows it."`
	All         bool   `help:"Clear all records."`
	changeFlags `embed:"" set:"json=one JSON object per node"`
}

func (c *crashesForgetCommand) change(ctx context.Context, std streams) (any, error) {
	if !exactlyOne(c.What != "", c.All) {
		return nil, usage("say what to forget, as writ crashes list shows it, or --all")
	}
	all, err := adminclient.PlanForgetCrashes(c.admin, c.What).Run(ctx, c.preview)
	var result jsonLines
	for _, res := range all {
		result = append(result, res)
		fmt.Fprintf(std.out, "%s: %d %s\n", res.GetNode(), res.GetForgotten(), c.tense("forgotten", "would be forgotten"))
	}
	return result, err
}
