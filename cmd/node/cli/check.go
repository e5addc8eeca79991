package cli

import (
	"context"
	"fmt"

	"github.com/alecthomas/kong"

	"writ/actors/sink"
	"writ/actors/source"
	"writ/connectors/all"
	adminclient "writ/internal/admin/client"
	"writ/internal/util/plural"
	nodev1 "writ/proto/writ/node/v1"
)

// checkCommand compares this binary's kinds with those of a running cluster.
type checkCommand struct {
	target `embed:""`
	kong.Plugins
	JSON bool `name:"json" help:"Print one JSON object with all changes."`
}

// Run implements the subcommand.
func (c *checkCommand) Run(ctx context.Context, kinds definers, std streams, admin nodev1.AdminServiceClient, types *adminclient.Types) error {
	registry, err := source.NewRegistry(kinds...)
	if err == nil {
		err = sink.CheckDeclarations(registry, all.Connectors())
	}
	if err != nil {
		return fmt.Errorf("a node would not start: %w", err)
	}
	report, err := adminclient.CheckDeploy(ctx, admin, types, registry)
	if err == nil {
		err = checkDefinitions(ctx, admin, registry, report)
	}
	if err != nil {
		return err
	}
	breaking := 0
	for _, change := range report.Changes {
		label := "warning"
		if change.Breaks {
			label = "BREAKS "
			breaking++
		}
		if !c.JSON {
			fmt.Fprintf(std.out, "%s %s\n", label, oneLine(change.String()))
		}
	}
	if c.JSON {
		err = printJSON(std.out, report)
	} else {
		_, err = fmt.Fprintf(std.out, "%s, %s.\n", plural.Count(breaking, "breaking change"), plural.Count(len(report.Changes)-breaking, "warning"))
	}
	switch {
	case err != nil:
		return err
	case report.Partial:
		fmt.Fprintf(std.err, "Only the first %d timers and waiting events of each shard were read, so more may be affected.\n", adminclient.MaxListed)
	}
	if breaking > 0 {
		return errSilent
	}
	return nil
}
