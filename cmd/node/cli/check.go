package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/alecthomas/kong"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps"
	"writ/actors/apps/schema"
	"writ/actors/sink"
	"writ/base/textutil"
	"writ/internal/node/workersink"
	"writ/internal/services/readers"
	"writ/internal/tools/adminclient/appchange"
	"writ/internal/tools/deploycheck"
	nodev1 "writ/proto/writ/node/v1"
)

// checkCommand compares this binary's kinds with those of a running cluster.
type checkCommand struct {
	target       `embed:""`
	examplesFlag `embed:""`
	kong.Plugins
	SkipCount bool `help:"Do not count the stored states, tables and journals, which takes a scan of all entities. Their types are then not checked."`
	JSON      bool `name:"json" help:"Print one JSON object with all changes."`
}

// Run implements the subcommand.
func (c *checkCommand) Run(ctx context.Context, kinds definers, std streams) error {
	kinds = c.hosted(kinds)
	registry, err := readers.All().NewRegistry(kinds...)
	if err == nil {
		err = sink.CheckDeclarations(registry, workersink.Node{}.Connectors())
	}
	if err != nil {
		return fmt.Errorf("a node would not start: %w", err)
	}
	end := showWait(std.err, checkingStored)
	report, err := c.compare(ctx, kinds)
	end()
	if err != nil {
		return err
	}
	return printResult(std, c.JSON, func(std streams) (any, error) { return report, failUnless(printChanges(std, report) == 0) })
}

// printChanges prints a report, and returns the number of breaking changes.
func printChanges(std streams, report *schema.Report) (breaking int) {
	for _, change := range report.Changes {
		label := "warning"
		if change.Breaks {
			label, breaking = "BREAKS ", breaking+1
		}
		fmt.Fprintf(std.out, "%s %s\n", label, oneLine(change.String()))
	}
	fmt.Fprintf(std.out, "%s, %s.\n", textutil.Count(breaking, "breaking change"), textutil.Count(len(report.Changes)-breaking, "warning"))
	return breaking
}

func (c *checkCommand) compare(ctx context.Context, kinds definers) (*schema.Report, error) {
	// Include the kinds of the deployed apps, because a node that runs this binary would serve them too.
	infos, err := appchange.List(ctx, c.cluster, &nodev1.ListAppsRequest{Manifests: true})
	if err != nil {
		return nil, err
	}
	stored := map[string]*nodev1.App{}
	for name, info := range infos {
		stored[name] = info.GetApp()
	}
	registry, err := apps.Builder{Compiled: kinds, NewRegistry: readers.All().NewRegistry}.BuildCurrent(stored)
	if err != nil {
		return nil, fmt.Errorf("a node could not serve the deployed apps: %w", err)
	}
	deployed, err := deploycheck.Read(ctx, c.cluster, c.SkipCount)
	if err != nil {
		return nil, err
	}
	return deploycheck.Retry(ctx, func() (*schema.Report, error) {
		types := c.cluster.Schemas(ctx).Of("writ.intake") // it is compiled into every node
		deployed.Message = func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
			if schema.OwnMessage(name) {
				return nil, nil
			}
			return types.Deployed(name)
		}
		report, err := deployed.Judge(schema.Compiled, registry)
		if err != nil {
			return nil, err
		}
		report.Changes = slices.DeleteFunc(report.Changes, func(c schema.Change) bool {
			// A waiting event that has lost its handler is reported under its message's name too.
			return schema.OwnMessage(protoreflect.FullName(c.Subject)) && !c.Breaks
		})
		effects, err := deploycheck.ImpactOfBinary(ctx, c.admin, deployed.History, registry)
		report.Add(effects...)
		return report, err
	})
}
