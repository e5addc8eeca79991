package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// tenantsCommand groups the subcommands that show each tenant's resource usage and delete a tenant's
// entities.
type tenantsCommand struct {
	List   tenantsListCommand   `cmd:"" default:"withargs" help:"List tenants with their storage, load and limits, the largest first."`
	Remove tenantsRemoveCommand `cmd:"" help:"Delete all entities of a tenant."`
}

type tenantsListCommand struct {
	target      `embed:""`
	LoadOnly    bool   `help:"Skip storage, which takes a scan of all entities. The busiest tenants come first."`
	Limit       uint32 `default:"1000" help:"Show at most this many tenants."`
	reportFlags `embed:""`
}

func (c *tenantsListCommand) report(ctx context.Context, std streams) (any, error) {
	if c.Limit == 0 {
		return nil, usage("--limit must be at least 1")
	}
	res, err := nodev1.NewTenantServiceClient(c.cluster.Conn(adminclient.HasShards)).ListTenants(ctx, &nodev1.ListTenantsRequest{Limit: c.Limit, LoadOnly: c.LoadOnly})
	if err != nil {
		return nil, err
	}
	if len(res.GetSilent()) > 0 {
		fmt.Fprintf(std.err, "warning: the load on %s is missing: no answer\n", strings.Join(res.GetSilent(), ", "))
	}
	table := newTable(std.out, "TENANT", "ENTITIES", "DELETED", "STORED", "CALLS", "REFUSED", "IN FLIGHT", "STREAMS", "CONNECTIONS", "LIMITS")
	for _, t := range res.GetTenants() {
		stored, load := t.GetStored(), t.GetLoad()
		cells := []any{t.GetTenant(), "-", "-", "-"}
		if !c.LoadOnly {
			cells = []any{t.GetTenant(), stored.GetEntities(), stored.GetDeleted(), sizeText(int64(stored.GetStateBytes() + stored.GetTableBytes()))}
		}
		table.row(append(cells, load.GetCalls(), load.GetRefused(), load.GetInFlight(), load.GetStreams(), load.GetConnections(), limitsText(t.GetLimits()))...)
	}
	if res.GetMore() > 0 {
		fmt.Fprintf(table, "and %d more: raise --limit\n", res.GetMore())
	}
	return res, table.Flush()
}

func limitsText(l *nodev1.TenantLimits) string {
	var set []string
	add := func(name string, value uint64) {
		if value > 0 {
			set = append(set, fmt.Sprintf("%s=%d", name, value))
		}
	}
	add("rate", l.GetRate())
	add("in_flight", l.GetInFlight())
	add("streams", l.GetStreams())
	return cmp.Or(strings.Join(set, ","), "-")
}
