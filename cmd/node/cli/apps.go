package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/internal/tools/adminclient/appchange"
	nodev1 "writ/proto/writ/node/v1"
)

// appsCommand manages the apps that "writ deploy" has stored.
type appsCommand struct {
	List   appsListCommand   `cmd:"" help:"List the apps with their versions, kinds and workers."`
	Remove appsRemoveCommand `cmd:"" help:"Remove an app. Its entities stay stored, but take no commands or events."`
}

type appsListCommand struct {
	target      `embed:""`
	reportFlags `embed:"" set:"json=one JSON object with all apps"`
}

// appJSON describes one app in the output of --json. Workers and NextWorkers hold the number of workers per
// node.
type appJSON struct {
	Kinds       []string          `json:"kinds"`
	Current     string            `json:"current"`
	Previous    string            `json:"previous,omitempty"`
	Next        string            `json:"next,omitempty"`
	MinWorkers  uint32            `json:"min_workers,omitempty"`
	Workers     map[string]uint32 `json:"workers"`
	NextWorkers map[string]uint32 `json:"next_workers,omitempty"`
	Problems    map[string]string `json:"problems,omitempty"`
	Processes   []workerJSON      `json:"worker_processes,omitempty"`
}

func (c *appsListCommand) report(ctx context.Context, std streams) (any, error) {
	infos, err := appchange.List(ctx, c.cluster, &nodev1.ListAppsRequest{Workers: true})
	if err != nil {
		return nil, err
	}
	all := map[string]appJSON{}
	for name, info := range infos {
		app := info.GetApp()
		all[name] = appJSON{
			info.GetKinds(), app.GetCurrent().GetHash(), app.GetPrevious().GetHash(), app.GetNext().GetHash(), app.GetMinWorkers(),
			info.GetCurrentWorkers(), info.GetNextWorkers(), info.GetProblems(), describeWorkers(info),
		}
	}
	if len(all) == 0 {
		fmt.Fprintln(std.out, "No app is deployed.")
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		app := all[name]
		fmt.Fprintf(std.out, "%s\n  kinds     %s\n  current   %.12s  workers: %s\n", name, strings.Join(app.Kinds, ", "), app.Current, workersText(app.Workers))
		if app.Next != "" {
			fmt.Fprintf(std.out, "  next      %.12s  workers: %s; each node needs %d\n", app.Next, workersText(app.NextWorkers), app.MinWorkers)
		}
		if app.Previous != "" {
			fmt.Fprintf(std.out, "  previous  %.12s\n", app.Previous)
		}
		for _, node := range slices.Sorted(maps.Keys(app.Problems)) {
			fmt.Fprintf(std.out, "  PROBLEM   %s: %s\n", oneLine(node), oneLine(app.Problems[node]))
		}
		printWorkers(std.out, app.Processes)
	}
	return all, nil
}

type appsRemoveCommand struct {
	target      `embed:""`
	App         string `arg:"" help:"The app's name."`
	Yes         bool   `help:"Remove it. Without this flag, only say what would happen."`
	Force       bool   `help:"Remove it even if open sagas need its kinds, or other kinds need the settings that it declares."`
	changeFlags `embed:""`
}

func (c *appsRemoveCommand) change(ctx context.Context, std streams) (any, error) {
	plan, err := appchange.PlanRemoval(ctx, c.cluster, c.App, c.Force)
	if err != nil {
		return nil, err
	}
	if result, err := runAppChange(ctx, std, plan, c.preview); err != nil {
		return result, err
	}
	if c.preview {
		return plan, unconfirmed("without app %s, commands to its kinds are refused and events to them are parked; its entities stay stored: add --yes to remove it", c.App)
	}
	fmt.Fprintf(std.out, "App %s is removed.\n", c.App)
	return plan, nil
}
