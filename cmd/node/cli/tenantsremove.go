package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	grpcstatus "google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/actors/entity"
	adminclient "writ/internal/admin/client"
	"writ/internal/journal"
	"writ/internal/util/plural"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// removePage is how many entities one request deletes.
	removePage = 1000
	// removePasses bounds the passes over a tenant that is still being written to.
	removePasses = 10
	// removeWait is how long a pass waits for the events that its deletions have emitted.
	removeWait, removePoll = time.Minute, 100 * time.Millisecond
)

type tenantsRemoveCommand struct {
	target `embed:""`
	Name   string `arg:"" help:"The tenant."`
	Yes    bool   `help:"Delete the entities. Without it, the command only counts them."`
}

// Run implements the subcommand.
func (c *tenantsRemoveCommand) Run(ctx context.Context, std streams, cluster *adminclient.Cluster) error {
	if c.Name == "" {
		return usage("the tenant's name is empty")
	}
	cluster.Tenant = c.Name
	status, err := cluster.Status(ctx)
	if err != nil {
		return err
	}
	if err := c.checkUnused(ctx, cluster.Admin(), status.GetMeta().GetSources()); err != nil {
		return err
	}
	counts := map[string]uint64{}
	err = c.remove(ctx, cluster, status.GetKinds(), counts)
	var total uint64
	var byKind []string
	for _, kind := range status.GetKinds() {
		if n := counts[kind]; n > 0 {
			total, byKind = total+n, append(byKind, fmt.Sprintf("%d of kind %s", n, kind))
		}
	}
	if err != nil {
		if c.Yes {
			fmt.Fprintf(std.err, "stopped after %d deletions: run the command again to continue\n", total)
		}
		return err
	}
	summary := fmt.Sprintf("%s of tenant %s: %s", plural.Of(total, "entity", "entities"), oneLine(c.Name), strings.Join(byKind, ", "))
	switch {
	case total == 0:
		_, err = fmt.Fprintf(std.out, "tenant %s has no entities to delete\n", oneLine(c.Name))
	case c.Yes:
		_, err = fmt.Fprintln(std.out, "deleted", summary)
	default:
		_, err = fmt.Fprintf(std.out, "would delete %s\nNothing was changed: add --yes to delete them.\n", summary)
	}
	return err
}

// checkUnused refuses while something would create the tenant's entities again.
func (c *tenantsRemoveCommand) checkUnused(ctx context.Context, admin nodev1.AdminServiceClient, sources map[string]*nodev1.Definition) error {
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		var source struct{ Tenant string }
		if json.Unmarshal([]byte(sources[name].GetJson()), &source) == nil && cmp.Or(source.Tenant, "default") == c.Name {
			return fmt.Errorf("source %q feeds tenant %q: remove it first, with \"writ sources remove\"", name, c.Name)
		}
	}
	return c.checkDelivered(ctx, admin)
}

func (c *tenantsRemoveCommand) checkDelivered(ctx context.Context, admin nodev1.AdminServiceClient) error {
	return adminclient.EachShard(ctx, admin, func(shard uint32) error {
		rows, err := admin.ListOutbox(ctx, &nodev1.ListOutboxRequest{Shard: shard, Filter: &nodev1.LaneFilter{Tenant: c.Name}, Limit: 1})
		return adminclient.Drain(rows, err, func(*nodev1.OutboxRow) error {
			return fmt.Errorf("events of tenant %q are waiting: let them be delivered, or skip them; \"writ outbox list --tenant\" shows them", c.Name)
		})
	})
}

// remove adds to counts what it deletes, or without --yes would delete. It repeats until it finds
// nothing, because a journal sends its last entries when it is deleted, and those recreate read models.
func (c *tenantsRemoveCommand) remove(ctx context.Context, cluster *adminclient.Cluster, kinds []string, counts map[string]uint64) error {
	cl, err := cluster.Client()
	if err != nil {
		return err
	}
	for range removePasses {
		found := false
		for _, kind := range kinds {
			n, err := c.removeKind(ctx, cluster, cl, kind)
			counts[kind] += n
			if err != nil {
				return err
			}
			found = found || n > 0
		}
		switch {
		case !c.Yes:
			return nil
		case !found:
			return c.resetLedger(ctx, cluster.Admin())
		}
		if err := c.awaitDelivery(ctx, cluster.Admin()); err != nil {
			return err
		}
	}
	return fmt.Errorf("tenant %q keeps getting new entities: remove its tokens first", c.Name)
}

func (c *tenantsRemoveCommand) awaitDelivery(ctx context.Context, admin nodev1.AdminServiceClient) error {
	for over := time.Now().Add(removeWait); ; <-time.After(removePoll) {
		if err := c.checkDelivered(ctx, admin); err == nil || ctx.Err() != nil || time.Now().After(over) {
			return err
		}
	}
}

// resetLedger forgets the deleted journal entries. They would count as missing in every rebuild
// of a later tenant with this name.
func (c *tenantsRemoveCommand) resetLedger(ctx context.Context, admin nodev1.AdminServiceClient) error {
	_, err := admin.DeleteEntities(ctx, &nodev1.DeleteEntitiesRequest{Tenant: c.Name, Kind: journal.LedgerKind, Ids: []string{journal.LedgerID}})
	if adminclient.ReasonOf(grpcstatus.Convert(err)) == string(entity.Invalid) { // no kind has a journal
		return nil
	}
	return err
}

// removeKind deletes the tenant's entities of one kind, or without --yes only counts them.
func (c *tenantsRemoveCommand) removeKind(ctx context.Context, cluster *adminclient.Cluster, cl *client.Client, kind string) (n uint64, _ error) {
	for token, more := "", true; more; more = token != "" {
		page, err := client.ListPage(ctx, cl, anyKind(kind), client.ListOptions{PageToken: token, PageSize: removePage, Partial: true})
		cluster.Answered()
		if err != nil {
			return n, err
		}
		req := &nodev1.DeleteEntitiesRequest{Tenant: c.Name, Kind: kind}
		for _, e := range page.Entities {
			req.Ids = append(req.Ids, e.ID)
		}
		if c.Yes && len(req.Ids) > 0 {
			if _, err := cluster.Admin().DeleteEntities(ctx, req); err != nil {
				return n, err
			}
		}
		n, token = n+uint64(len(req.Ids)), page.Next
	}
	return n, nil
}
