package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/status"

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
func (c *crashesListCommand) Run(ctx context.Context, std streams, admin nodev1.AdminServiceClient) error {
	table := newListing(std.out, c.JSON, "NODE", "TIMES", "ELSEWHERE", "LAST", "REFUSED", "WHAT")
	failed := eachNode(ctx, admin, std, func(node string) error {
		res, err := admin.ListCrashes(ctx, &nodev1.ListCrashesRequest{Node: node})
		if err != nil {
			return err
		}
		res.Crashes = slices.DeleteFunc(res.GetCrashes(), func(crash *nodev1.Crash) bool { return c.Refused && !crash.GetRefused() })
		if c.JSON {
			return printLine(std.out, res)
		}
		for _, crash := range res.GetCrashes() {
			table.row(res.GetNode(), crash.GetTimes(), crash.GetElsewhere(), timeOr(crash.GetLast(), "-"), crash.GetRefused(), crash.GetWhat())
		}
		return nil
	})
	if adminclient.Unreachable(failed) {
		return failed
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

// change asks every node, because each keeps its own crash counts.
func (c *crashesForgetCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if (c.What == "") == !c.All {
		return nil, usage("say what to forget, as writ crashes list shows it, or --all")
	}
	var forgotten uint32
	var result jsonLines
	err := eachNode(ctx, admin, std, func(node string) error {
		res, err := c.forget(ctx, admin, node)
		if err != nil {
			return err
		}
		forgotten += res.GetForgotten()
		result = append(result, res)
		_, err = fmt.Fprintf(std.out, "%s: %d %s\n", res.GetNode(), res.GetForgotten(), c.tense("forgotten", "would be forgotten"))
		return err
	})
	if err == nil && forgotten == 0 && c.What != "" {
		err = errors.New("no node has such a crash record: nothing was changed")
	}
	return result, err
}

func (c *crashesForgetCommand) forget(ctx context.Context, admin nodev1.AdminServiceClient, node string) (*nodev1.ForgetCrashesResponse, error) {
	if !c.DryRun {
		return admin.ForgetCrashes(ctx, &nodev1.ForgetCrashesRequest{Node: node, What: c.What})
	}
	res, err := admin.ListCrashes(ctx, &nodev1.ListCrashesRequest{Node: node})
	list := slices.DeleteFunc(res.GetCrashes(), func(crash *nodev1.Crash) bool { return !c.All && crash.GetWhat() != c.What })
	return &nodev1.ForgetCrashesResponse{Node: node, Forgotten: uint32(len(list))}, err
}

// eachNode calls visit for every node that has not been removed. If a call fails, it reports the node and
// continues.
func eachNode(ctx context.Context, admin nodev1.AdminServiceClient, std streams, visit func(node string) error) error {
	st, err := adminclient.ShardsStatus(ctx, admin) // a node that does not know the shards does not know the nodes either
	if err != nil {
		return err
	}
	failed := 0
	for _, name := range adminclient.NodeNames(st) {
		if err := visit(name); err != nil {
			failed++
			fmt.Fprintf(std.err, "%s: %s\n", name, oneLine(status.Convert(err).Message()))
		}
	}
	if failed > 0 {
		return fmt.Errorf("%s did not answer: run the command again when all nodes are up", count(failed, "node"))
	}
	return nil
}
