package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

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
	table := newTable(std.out)
	if !c.JSON {
		fmt.Fprintln(table, "NODE\tTIMES\tELSEWHERE\tLAST\tREFUSED\tWHAT")
	}
	failed := eachNode(ctx, admin, std, func(node string) error {
		res, err := admin.ListCrashes(ctx, &nodev1.ListCrashesRequest{Node: node})
		if err != nil {
			return err
		}
		list := res.GetCrashes()
		res.Crashes = nil
		for _, crash := range list {
			if !c.Refused || crash.GetRefused() {
				res.Crashes = append(res.Crashes, crash)
			}
		}
		if c.JSON {
			return printLine(std.out, res)
		}
		for _, crash := range res.GetCrashes() {
			last := "-"
			if crash.GetLast() > 0 {
				last = time.Unix(0, crash.GetLast()).UTC().Format(time.RFC3339)
			}
			if err := row(table, res.GetNode(), crash.GetTimes(), crash.GetElsewhere(), last, crash.GetRefused(), crash.GetWhat()); err != nil {
				return err
			}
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
	st, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return err
	}
	if err := adminclient.KnowsShards(st); err != nil { // a node that does not know the shards does not know the nodes either
		return adminclient.Readable(err)
	}
	failed := 0
	for _, name := range slices.Sorted(maps.Keys(st.GetMeta().GetNodes())) {
		if st.GetMeta().GetNodes()[name].GetState() == nodev1.NodeEntry_REMOVED {
			continue
		}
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
