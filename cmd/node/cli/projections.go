package cli

import (
	"cmp"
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

func (c *projectionsStatusCommand) report(ctx context.Context, std streams) (any, error) {
	cl, err := c.cluster.Client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	kinds := []string{c.Kind}
	if c.Kind == "" {
		if kinds, err = cl.ReadModels(ctx); err != nil {
			return nil, err
		}
	}
	all, healthy := []stored.Projection{}, true
	for _, kind := range kinds {
		p, err := cl.Projection(ctx, kind)
		if err != nil {
			return nil, err
		}
		all = append(all, stored.ProjectionOf(p))
		healthy = healthy && p.GetState() != writv1.Projection_STUCK && p.GetState() != writv1.Projection_INCOMPLETE
	}
	if len(all) > 0 && !slices.ContainsFunc(all, func(p stored.Projection) bool { return p.Entities > 0 }) {
		c.noteAssumedTenant(ctx, c.cluster.Tenant)
	}
	return map[string][]stored.Projection{"projections": all}, cmp.Or(printProjections(std.out, all), failUnless(healthy))
}

func printProjections(out io.Writer, all []stored.Projection) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(out, "No kind is a read model.")
		return err
	}
	table := newTable(out, "KIND", "STATE", "SERVING", "NEWEST", "ENTITIES", "BEHIND", "MISSING ENTRIES")
	for _, p := range all {
		table.row(p.Kind, strings.ToLower(p.State), p.Serving, p.Revision, p.Entities, p.Behind, p.Missing)
	}
	err := table.Flush()
	for _, p := range all {
		if p.Reason != "" && err == nil {
			_, err = fmt.Fprintf(out, "%s: %s\n", p.Kind, oneLine(p.Reason))
		}
	}
	return err
}
