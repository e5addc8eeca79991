package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/actors/apps"
	"writ/actors/apps/schema"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/deploycheck"
	appv1 "writ/proto/writ/app/v1"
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
	infos, err := listApps(ctx, c.cluster, &nodev1.ListAppsRequest{Workers: true})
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
		if err := printWorkers(std.out, app.Processes); err != nil {
			return nil, err
		}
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

func (c *appsRemoveCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	app, err := findApp(ctx, c.cluster, c.App)
	if err != nil {
		return nil, err
	}
	if err := c.checkSagas(ctx, std, app); err != nil {
		return nil, err
	}
	effects, err := deploycheck.ImpactOfApp(ctx, c.cluster, c.App, nil)
	if err != nil {
		return nil, err
	}
	var check *schema.Report
	if len(effects) > 0 {
		check = &schema.Report{}
		check.Add(effects...)
		if printChanges(std, check) > 0 && !c.Force {
			return appResult{App: c.App, State: "refused", Check: check}, errors.New("nothing was removed: follow the advice above, or accept the breaking changes with --force")
		}
	}
	req := &nodev1.DeployRequest{App: c.App, Change: &nodev1.DeployRequest_Remove{Remove: true}, Replaces: app.GetCurrent().GetHash()}
	if !c.Yes {
		previewApp(ctx, c.cluster, std, req)
		return appResult{App: c.App, State: "preview", Check: check}, unconfirmed("without app %s, commands to its kinds are refused and events to them are parked; its entities stay stored: add --yes to remove it", c.App)
	}
	if err := changeApp(ctx, c.cluster, std, req); err != nil {
		return nil, err
	}
	_, err = fmt.Fprintf(std.out, "App %s is removed.\n", c.App)
	return appResult{App: c.App, State: "removed", Check: check}, err
}

// checkSagas returns an error if open sagas need the app.
func (c *appsRemoveCommand) checkSagas(ctx context.Context, std streams, app *nodev1.App) error {
	v, err := apps.Load(app.GetCurrent(), nil)
	if c.Force || err != nil { // an app that cannot be loaded runs no sagas
		return nil
	}
	n, err := deploycheck.OpenSagas(ctx, c.cluster, v)
	hasSagas := slices.ContainsFunc(v.Manifest.GetKinds(), func(k *appv1.Kind) bool {
		return slices.ContainsFunc(k.GetCommands(), func(c *appv1.Command) bool { return c.GetSaga() != nil })
	})
	switch {
	case n > 0:
		return fmt.Errorf(`app %s is needed by %s, which could neither finish nor be undone: see "writ sagas count", or add --force`, c.App, count(n, "open saga"))
	case err != nil && hasSagas:
		return fmt.Errorf("the open sagas of app %s cannot be counted, so removing it needs --force: %w", c.App, err)
	case err != nil:
		fmt.Fprintf(std.err, "warning: the open sagas of other apps, which may need app %s, were not checked: %s\n", c.App, oneLine(adminclient.Readable(err).Error()))
	}
	return nil
}
