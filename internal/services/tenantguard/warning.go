package tenantguard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/api/auth"
)

// logInterval is how often a node looks whether its tokens or schedules have changed.
const logInterval = 5 * time.Second

// Warning returns a text if "default" has entities or schedules, and no token that may write belongs to it.
// Otherwise it returns "".
func (g *Guard) Warning(ctx context.Context) (string, error) {
	if g.cfg.Credentials.HasWriter(auth.DefaultTenant) {
		return "", nil
	}
	if kinds := scheduledKinds(g.cfg.Registry); len(kinds) > 0 {
		return "kind " + kinds[0] + ": " + scheduleWarning, nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	found, err := g.defaultHasEntities(ctx)
	if err != nil {
		return "", fmt.Errorf(`no token that may write belongs to the tenant "default", and it is not known whether that has entities: %w`, err)
	}
	if !found {
		return "", nil
	}
	return entityWarning, nil
}

// CheckTable returns an error if this node's tokens would hide the entities of "default" that a running node still serves
// without tokens. The node must then exit, which stops a rolling restart at its first node. CheckTable judges only the
// table with which the node has started, because a later one may revoke a token.
func (g *Guard) CheckTable(ctx context.Context) error {
	if !g.cfg.Credentials.Required() || g.cfg.Credentials.HasWriter(auth.DefaultTenant) {
		return nil
	}
	for syncutil.Sleep(ctx, startInterval) {
		if !g.hasAsked() || !g.cfg.CaughtUp() {
			continue
		}
		g.updateOpen(ctx) // a majority is known by now
		peer := g.open.Load()
		if peer == nil || g.cfg.Credentials.HasWriter(auth.DefaultTenant) {
			return nil
		}
		asking, cancel := context.WithTimeout(ctx, answerTimeout)
		found, err := g.defaultHasEntities(asking)
		cancel()
		if found {
			return fmt.Errorf("the token table is refused while node %s has no tokens: %s", peer.name, entityWarning)
		} else if err == nil {
			break
		}
	}
	return nil
}

const (
	entityWarning = `the tenant "default" has entities, but no token that may write belongs to it, so clients do not see them: ` +
		`to use data from before the cluster had tokens, give their tokens "tenant": "default"`
	scheduleWarning = `its schedules run in the tenant "default", but no token that may write belongs to that tenant: ` +
		`name your tenants where the schedules are declared`
)

// ScheduleWarning returns a text if a kind has a schedule in "default", and no token that may write belongs to it.
// Otherwise it returns "".
func (g *Guard) ScheduleWarning(def *model.Definition) string {
	if !runsInDefault(def) || g.cfg.Credentials.HasWriter(auth.DefaultTenant) {
		return ""
	}
	return scheduleWarning
}

// scheduledKinds returns the sorted names of the users' kinds that have a schedule in "default".
func scheduledKinds(registry *model.Registry) (kinds []string) {
	for def := range registry.All() {
		if !def.Internal() && runsInDefault(def) {
			kinds = append(kinds, def.Name())
		}
	}
	slices.Sort(kinds)
	return kinds
}

func runsInDefault(def *model.Definition) bool {
	return slices.ContainsFunc(def.Schedules(), func(s model.Schedule) bool { return s.Entity.Tenant == auth.DefaultTenant })
}

// logWarnings logs the warning when the node starts, and whenever the tokens or the schedules give a new reason.
// It does not search again otherwise, because only a token or a schedule can give "default" its first entity.
func (g *Guard) logWarnings(ctx context.Context) {
	type reasons struct{ noWriter, scheduled bool }
	var judged reasons
	for interval := refreshInterval; syncutil.Sleep(ctx, interval); {
		if !g.cfg.CaughtUp() {
			continue
		}
		interval = logInterval
		now := reasons{noWriter: !g.cfg.Credentials.HasWriter(auth.DefaultTenant)}
		now.scheduled = now.noWriter && len(scheduledKinds(g.cfg.Registry)) > 0
		if now == judged {
			continue
		}
		warning, err := g.Warning(ctx)
		if err != nil { // an unavailable shard is a problem of its own
			continue
		}
		judged = now
		if warning != "" {
			g.cfg.Logger.Warn(warning)
		}
	}
}
