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

	Kind        string `help:"Count only this kind. Default: all kinds."`
	reportFlags `embed:""`
}

func (c *entitiesTypesCommand) report(ctx context.Context, std streams) (any, error) {
	status, err := c.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	res, err := nodev1.NewTenantServiceClient(c.cluster.Conn(adminclient.HasShards)).CountStored(ctx, &nodev1.CountStoredRequest{Kind: c.Kind, OwnKinds: true})
	if err != nil {
		return nil, err
	}
	// Refuse an unknown kind. Otherwise a misspelled name would look like a kind that has no old states left.
	if c.Kind != "" && len(res.GetKinds()) == 0 && !slices.Contains(status.GetKinds(), c.Kind) {
		return nil, usage("kind %q is not registered, and has no stored entities; registered: %s", c.Kind, strings.Join(status.GetKinds(), ", "))
	}
	table := newTable(std.out, "KIND", "DATA", "TYPE", "COUNT")
	for _, name := range slices.Sorted(maps.Keys(res.GetKinds())) {
		kind := res.GetKinds()[name]
		rows := func(data string, byType map[string]uint64) {
			for _, message := range slices.Sorted(maps.Keys(byType)) {
				table.row(name, data, message, byType[message])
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
	return res, table.Flush()
}
