package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// timerChange holds the flags that all changes of timers share.
type timerChange struct {
	target      `embed:""`
	changeFlags `embed:"" set:"json=one JSON object per timer, as it was before the change"`
}

// oneTimerCommand fires or cancels a timer.
type oneTimerCommand struct {
	timerChange `embed:""`
	Tenant      string `help:"Tenant of the entity. Default: the token's own."`
	Entity      string `required:"" placeholder:"KIND/ID" nonempty:"" help:"The timer's entity."`
	Name        string `required:"" nonempty:"" help:"The timer's name, as \"writ timers list\" prints it."`
}

func (c *oneTimerCommand) change(ctx context.Context, std streams) (any, error) {
	return c.apply(ctx, std, &nodev1.ListTimersRequest{Tenant: c.Tenant}, c.Entity, c.Name)
}

// manyTimersCommand retries parked timers, or resets those that a wrong clock has scheduled too far in the future.
type manyTimersCommand struct {
	timerChange `embed:""`
	Tenant      string `help:"Only timers of this tenant. Default: all tenants, but with --entity the token's own."`
	Entity      string `placeholder:"KIND/ID" help:"The timers of this entity that are ${which}."`
	Name        string `help:"Only timers with this name. With --entity, retry also takes a timer that waits for its next attempt, and reset any repeating timer that is not due."`
	Kind        string `help:"The timers of this kind that are ${which}."`
	All         bool   `help:"All timers that are ${which}."`
}

func (c *manyTimersCommand) change(ctx context.Context, std streams) (any, error) {
	if c.All == (c.Entity != "" || c.Kind != "") {
		return nil, usage("say which timers to %s: --entity KIND/ID, --kind KIND or --all", c.action)
	}
	req := &nodev1.ListTimersRequest{Tenant: c.Tenant, Kind: c.Kind}
	if c.Entity == "" || c.Name == "" {
		req.ParkedOnly, req.AllProblems = true, c.action == "reset"
	}
	return c.apply(ctx, std, req, c.Entity, c.Name)
}

// apply changes the timers that a request lists, or previews that. Unless they are empty, it takes only the timers of the
// entity, and with the name.
func (c *timerChange) apply(ctx context.Context, std streams, req *nodev1.ListTimersRequest, entity, name string) (any, error) {
	namedTenant := req.GetTenant()
	if err := c.selectEntity(ctx, entity, &req.Tenant, &req.Kind, &req.Id); err != nil {
		return nil, err
	}
	single := entity != "" && name != "" && c.action != "retry"
	req.WithoutSagas = !single // a node says what to do instead of changing a saga's timer
	action := nodev1.ChangeTimerRequest_Action(nodev1.ChangeTimerRequest_Action_value[strings.ToUpper(c.action)])
	plan, unlisted := adminclient.PlanTimers(ctx, c.admin, action, req, name)
	if len(plan.Items) == 0 && unlisted == nil {
		c.noteEntityTenant(ctx, namedTenant, entity)
		if !req.GetParkedOnly() {
			return nil, fmt.Errorf(`%s has no timer %q: see "writ timers list --entity"`, oneLine(entity), name)
		}
		unlisted = adminclient.CheckKinds(ctx, c.admin, req.GetKind())
	}
	plan.Run(ctx, c.preview)
	passed, err := plan.Results()
	if err = errors.Join(err, unlisted); err != nil && len(passed) == 0 {
		return nil, err
	}
	var changed jsonLines
	for _, item := range passed {
		changed = append(changed, item.Timer)
		if c.preview {
			fmt.Fprintf(std.out, "would %s %s, due %s\n", c.action, oneLine(item.Name), timerColumns(item.Timer)[0])
		}
	}
	switch {
	case c.preview:
		fmt.Fprintf(std.out, "would %s %s\n", c.action, count(len(changed), "timer"))
	case single:
		done := map[string]string{"fire": "fires now", "cancel": "is cancelled", "reset": "is reset to its next occurrence"}
		fmt.Fprintf(std.out, "Timer %q of %s %s.\n", name, oneLine(entity), done[c.action])
	default:
		fmt.Fprintf(std.out, "%s %s.\n", map[string]string{"retry": "Retrying", "reset": "Reset"}[c.action], count(len(changed), "timer"))
	}
	return changed, err
}
