package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/stored"
	writv1 "writ/proto/writ/v1"
)

// projectionsCommand shows the read models.
type projectionsCommand struct {
	Status projectionsStatusCommand `cmd:"" default:"withargs" help:"Show which revision of each read model serves, and how far its rebuild is. Exits with 1 if one is stuck or incomplete."`
}

type projectionsStatusCommand struct {
	tenantTarget `embed:""`

	Kind        string        `help:"Only this read model."`
	Timeout     time.Duration `help:"How long to retry. Default: 60s, or 5s if no node is reachable."`
	reportFlags `embed:""`
}

func (c *projectionsStatusCommand) report(ctx context.Context, std streams) (_ any, err error) {
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	kinds := []string{c.Kind}
	if c.Kind == "" {
		if kinds, err = c.client.ReadModels(ctx); err != nil {
			return nil, err
		}
	}
	all, healthy := []stored.Projection{}, true
	for _, kind := range kinds {
		p, err := c.client.Projection(ctx, kind)
		if err != nil {
			return nil, err
		}
		all = append(all, stored.ProjectionOf(p))
		healthy = healthy && p.GetState() != writv1.Projection_STUCK && p.GetState() != writv1.Projection_INCOMPLETE
	}
	if len(all) > 0 && !slices.ContainsFunc(all, func(p stored.Projection) bool { return p.Entities > 0 }) {
		c.noteAssumedTenant(ctx, c.cluster.Tenant)
	}
	printProjections(std.out, all)
	return map[string][]stored.Projection{"projections": all}, failUnless(healthy)
}

func printProjections(out io.Writer, all []stored.Projection) {
	if len(all) == 0 {
		fmt.Fprintln(out, "No kind is a read model.")
		return
	}
	table := newTable(out, "KIND", "STATE", "SERVING", "NEWEST", "ENTITIES", "BEHIND", "MISSING ENTRIES")
	for _, p := range all {
		table.row(p.Kind, strings.ToLower(p.State), p.Serving, p.Revision, p.Entities, p.Behind, p.Missing)
	}
	table.end()
	for _, p := range all {
		if p.Reason != "" {
			fmt.Fprintf(out, "%s: %s\n", p.Kind, oneLine(p.Reason))
		}
	}
}
