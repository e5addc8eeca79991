package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// entitiesTypesCommand counts stored data by message type, which shows how far a migration has come.
type entitiesTypesCommand struct {
	target `embed:""`

	Kind string `help:"Count only this kind. Default: all kinds."`
	JSON bool   `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *entitiesTypesCommand) Run(ctx context.Context, std streams, cluster *adminclient.Cluster) error {
	status, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	res, err := nodev1.NewTenantServiceClient(cluster.Conn(adminclient.HasShards)).CountStored(ctx, &nodev1.CountStoredRequest{Kind: c.Kind, OwnKinds: true})
	if err != nil {
		return err
	}
	// Refuse an unknown kind. Otherwise a misspelled name would look like a kind that has no old states left.
	if c.Kind != "" && len(res.GetKinds()) == 0 && !slices.Contains(status.GetKinds(), c.Kind) {
		return usage("kind %q is not registered, and has no stored entities; registered: %s", c.Kind, strings.Join(status.GetKinds(), ", "))
	}
	if c.JSON {
		return printMessage(std.out, res)
	}
	table := newTable(std.out)
	fmt.Fprintln(table, "KIND\tDATA\tTYPE\tCOUNT")
	for _, name := range slices.Sorted(maps.Keys(res.GetKinds())) {
		kind := res.GetKinds()[name]
		rows := func(data string, byType map[string]uint64) {
			for _, message := range slices.Sorted(maps.Keys(byType)) {
				_ = row(table, name, data, message, byType[message]) // Flush returns any error
			}
		}
		rows("states", kind.GetStates())
		for _, t := range slices.Sorted(maps.Keys(kind.GetTables())) {
			rows("entities with table "+t, kind.GetTables()[t].GetEntities())
		}
		for _, j := range slices.Sorted(maps.Keys(kind.GetJournals())) {
			rows("entries of journal "+j, kind.GetJournals()[j].GetEntries())
		}
		if kind.GetMoreTables() {
			fmt.Fprintf(std.err, "warning: kind %s has more tables than were counted\n", oneLine(name))
		}
	}
	return table.Flush()
}
