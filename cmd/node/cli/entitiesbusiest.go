package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// entitiesBusiestCommand lists the busiest entities of all nodes.
type entitiesBusiestCommand struct {
	target `embed:""`
	Limit  uint32 `default:"20" help:"List at most this many entities, from 1 to 1000."`
	JSON   bool   `name:"json" help:"Print one JSON object per entity."`
}

// Run implements the subcommand.
func (c *entitiesBusiestCommand) Run(ctx context.Context, std streams) error {
	if c.Limit < 1 || c.Limit > 1000 {
		return usage("--limit must be from 1 to 1000")
	}
	byNode, failed := adminclient.AskNodes(ctx, c.admin, func(node string) ([]*nodev1.BusyEntity, error) {
		res, err := c.admin.ListBusiest(ctx, &nodev1.ListBusiestRequest{Node: node, Limit: c.Limit})
		return res.GetEntities(), err
	})
	if byNode == nil {
		return failed
	}
	list := slices.Concat(byNode...)
	slices.SortStableFunc(list, func(a, b *nodev1.BusyEntity) int {
		return cmp.Or(cmp.Compare(b.GetBusy(), a.GetBusy()), cmp.Compare(b.GetWaitSeconds(), a.GetWaitSeconds()), cmp.Compare(b.GetHandled(), a.GetHandled()))
	})
	table := newListing(std.out, c.JSON, "TENANT", "KIND", "ID", "NODE", "BUSY", "HANDLED/S", "REFUSED/S", "CLIENTS", "BACKGROUND", "OLDEST", "RUNNING")
	duration := func(seconds float64) time.Duration { return time.Duration(1000*seconds) * time.Millisecond }
	for _, e := range list[:min(len(list), int(c.Limit))] {
		ref := e.GetEntity()
		table.item(e, ref.GetTenant(), ref.GetKind(), ref.GetId(), e.GetNode(), fmt.Sprintf("%.0f%%", 100*e.GetBusy()),
			fmt.Sprintf("%.1f", e.GetHandled()), fmt.Sprintf("%.1f", e.GetRefused()), e.GetWaitingClients(), e.GetWaitingBackground(),
			duration(e.GetWaitSeconds()), duration(e.GetRunningSeconds()))
	}
	return errors.Join(failed, table.Flush())
}
