package cli

import (
	"context"
	"fmt"

	"github.com/alecthomas/kong"

	"writ/actors/entity"
	"writ/actors/sink"
	"writ/actors/source"
	"writ/connectors/all"
	adminclient "writ/internal/admin/client"
	"writ/internal/admin/deploycheck"
	"writ/internal/util/plural"
	nodev1 "writ/proto/writ/node/v1"
)

// checkCommand compares this binary's kinds with those of a running cluster.
type checkCommand struct {
	target `embed:""`
	kong.Plugins
	SkipCount bool `help:"Do not count the stored states, tables and journals, which takes a scan of all entities. Their types are then not checked."`
	JSON      bool `name:"json" help:"Print one JSON object with all changes."`
}

// Run implements the subcommand.
func (c *checkCommand) Run(ctx context.Context, kinds definers, std streams, cluster *adminclient.Cluster) error {
	registry, err := source.NewRegistry(kinds...)
	if err == nil {
		err = sink.CheckDeclarations(registry, all.Connectors())
	}
	if err != nil {
		return fmt.Errorf("a node would not start: %w", err)
	}
	report, err := c.compare(ctx, cluster, registry)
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
	if err == nil && breaking > 0 {
		return errSilent
	}
	return err
}

func (c *checkCommand) compare(ctx context.Context, cluster *adminclient.Cluster, registry *entity.Registry) (*deploycheck.Report, error) {
	admin := cluster.Admin()
	deployed, err := deploycheck.Read(ctx, admin, cluster.Types(ctx))
	if err == nil && !c.SkipCount {
		err = deployed.Count(ctx, nodev1.NewTenantServiceClient(cluster.Conn(adminclient.HasShards)))
	}
	if err != nil {
		return nil, err
	}
	report, err := deployed.Compare(registry)
	if err != nil {
		return nil, err
	}
	return report, checkDefinitions(ctx, admin, registry, report)
}
