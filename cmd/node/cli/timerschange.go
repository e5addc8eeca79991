package cli

import (
	"context"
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
	Entity      string `required:"" placeholder:"KIND/ID" help:"The timer's entity."`
	Name        string `required:"" help:"The timer's name, as \"writ timers list\" prints it."`
}

func (c *oneTimerCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if c.Entity == "" || c.Name == "" { // an empty value probably comes from an unset shell variable
		return nil, usage("--entity and --name must not be empty")
	}
	return c.apply(ctx, std, admin, timersListCommand{Tenant: c.Tenant, Entity: c.Entity}, c.Name)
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

func (c *manyTimersCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if c.All == (c.Entity != "" || c.Kind != "") {
		return nil, usage("say which timers to %s: --entity KIND/ID, --kind KIND or --all", c.action)
	}
	list := timersListCommand{Tenant: c.Tenant, Entity: c.Entity, Kind: c.Kind}
	if c.Entity == "" || c.Name == "" {
		list.Parked, list.Problems = c.action == "retry", c.action == "reset"
	}
	return c.apply(ctx, std, admin, list, c.Name)
}

// apply changes the timers that list selects, or previews that. If name is not empty, it takes only the timers with
// that name.
func (c *timerChange) apply(ctx context.Context, std streams, admin nodev1.AdminServiceClient, list timersListCommand, name string) (any, error) {
	req, err := list.request(ctx, c.cluster)
	if err != nil {
		return nil, err
	}
	single := list.Entity != "" && name != "" && c.action != "retry"
	req.WithoutSagas = !single // a node says what to do instead of changing a saga's timer
	var changed jsonLines
	action := nodev1.ChangeTimerRequest_Action(nodev1.ChangeTimerRequest_Action_value[strings.ToUpper(c.action)])
	err = eachTimer(ctx, admin, req, name, func(t *nodev1.TimerInfo) (err error) {
		if c.DryRun {
			_, err = fmt.Fprintf(std.out, "would %s timer %q of %s in tenant %s, due %s\n", c.action, t.GetName(), oneLine(nameOf(t.GetEntity())), oneLine(t.GetEntity().GetTenant()), timerColumns(t)[0])
		} else {
			_, err = admin.ChangeTimer(ctx, &nodev1.ChangeTimerRequest{Entity: t.GetEntity(), Name: t.GetName(), Action: action, Set: t.GetTimer().GetSet()})
		}
		if err == nil {
			changed = append(changed, t)
		}
		return err
	})
	if len(changed) == 0 {
		if err == nil {
			c.noteEntityTenant(ctx, list.Tenant, list.Entity)
		}
		if err == nil && !req.GetParkedOnly() {
			err = fmt.Errorf(`%s has no timer %q: see "writ timers list --entity"`, oneLine(list.Entity), name)
		}
		if err == nil {
			err = adminclient.CheckKinds(ctx, admin, req.GetKind())
		}
		if err != nil {
			return nil, err
		}
	}
	switch {
	case c.DryRun:
		fmt.Fprintf(std.out, "would %s %s\n", c.action, count(len(changed), "timer"))
	case single:
		done := map[string]string{"fire": "fires now", "cancel": "is cancelled", "reset": "is reset to its next occurrence"}
		fmt.Fprintf(std.out, "Timer %q of %s %s.\n", name, oneLine(list.Entity), done[c.action])
	default:
		fmt.Fprintf(std.out, "%s %s.\n", map[string]string{"retry": "Retrying", "reset": "Reset"}[c.action], count(len(changed), "timer"))
	}
	return changed, err
}

// eachTimer visits the timers that req lists. If name is not empty, it visits only those with that name.
func eachTimer(ctx context.Context, admin nodev1.AdminServiceClient, req *nodev1.ListTimersRequest, name string, visit func(*nodev1.TimerInfo) error) error {
	return adminclient.EachShard(ctx, admin, func(shard uint32) error {
		req.Shard, req.Limit = shard, adminclient.MaxListed
		list, err := adminclient.Timers(ctx, admin, req)
		if err != nil {
			return err
		}
		for _, t := range list {
			// If a name is given, skip timers with other names. "writ timers reset" requests the timers with
			// any problem (AllProblems), but must change only those that were scheduled too far in the
			// future, whose problem is "ahead".
			if name != "" && t.GetName() != name || req.GetAllProblems() && t.GetProblem() != "ahead" {
				continue
			}
			if err := visit(t); err != nil {
				return err
			}
		}
		if len(list) == adminclient.MaxListed && req.GetParkedOnly() {
			return fmt.Errorf("only its first %d timers with problems were listed: run the command again", adminclient.MaxListed)
		}
		return nil
	})
}
