package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// timersCommand lists and changes timers.
type timersCommand struct {
	List   timersListCommand `cmd:"" default:"withargs" help:"List timers with their due time, action and delay."`
	Retry  manyTimersCommand `cmd:"" set:"which=parked" calls:"node.v1.AdminService/ChangeTimer" help:"Try parked timers again, after their cause is fixed."`
	Fire   oneTimerCommand   `cmd:"" calls:"node.v1.AdminService/ChangeTimer" help:"Fire a timer now instead of at its due time. A repeating timer then continues with its following occurrence."`
	Reset  manyTimersCommand `cmd:"" set:"which=listed as AHEAD" calls:"node.v1.AdminService/ChangeTimer" help:"Move timers that a wrong clock has put far ahead back to their next occurrence, or start their delay again. Occurrences that fired early will fire again at their true time."`
	Cancel oneTimerCommand   `cmd:"" calls:"node.v1.AdminService/ChangeTimer" help:"Remove a timer without firing it. Its entity is not told."`
}

// timersListCommand lists timers.
type timersListCommand struct {
	target   `embed:""`
	Tenant   string  `help:"Only timers of this tenant. Default: all tenants, but with --entity the token's own."`
	Entity   string  `placeholder:"KIND/ID" help:"Only timers of this entity, parked ones included."`
	Kind     string  `help:"Only timers of entities of this kind."`
	Shard    *uint32 `help:"Only timers of this shard, or of the shards that it has split into."`
	Late     bool    `help:"Only overdue timers."`
	Parked   bool    `help:"Only parked timers: those that have failed too often."`
	Problems bool    `help:"Only timers that are parked, over a minute late, too far ahead, or whose last firing was rejected."`
	Limit    uint32  `default:"1000" help:"Print at most this many timers per shard."`
	JSON     bool    `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand. It lists the timers of each shard in the order of their due times.
func (c *timersListCommand) Run(ctx context.Context, std streams) error {
	req := &nodev1.ListTimersRequest{
		Tenant: c.Tenant, Kind: c.Kind, LateOnly: c.Late, ParkedOnly: c.Parked || c.Problems, AllProblems: c.Problems && !c.Parked,
		Limit: c.Limit, WithoutSagas: true,
	}
	if err := c.selectEntity(ctx, c.Entity, &req.Tenant, &req.Kind, &req.Id); err != nil {
		return err
	}
	shards, err := adminclient.ShardMap(ctx, c.admin)
	if err != nil {
		return err
	}
	table := newListing(std.out, c.JSON, "SHARD", "TENANT", "ENTITY", "TIMER", "DUE", "LATE", "DOES", "EVERY", "STATUS", "FAILURES", "REASON")
	found := false
	if err := adminclient.EachShard(ctx, c.admin, func(shard uint32) error {
		if c.Shard != nil && !shards.Tree().Covers(*c.Shard, shard) {
			return nil
		}
		req.Shard = shard
		timers, err := adminclient.Timers(ctx, c.admin, req)
		for i := 0; i < len(timers) && err == nil; i++ {
			t := timers[i]
			table.item(t, append([]any{shard, t.GetEntity().GetTenant(), nameOf(t.GetEntity()), t.GetName()}, timerColumns(t)...)...)
			found = true
		}
		return err
	}); err != nil {
		return err
	}
	if !found {
		c.noteEntityTenant(ctx, c.Tenant, c.Entity)
		if err := adminclient.CheckKinds(ctx, c.admin, req.GetKind()); err != nil {
			return err
		}
	}
	return table.Flush()
}

// timerColumns returns the cells of a timer's row in "writ timers list", from the column DUE to the column
// REASON.
func timerColumns(t *nodev1.TimerInfo) []any {
	timer := t.GetTimer()
	late, every := "-", cmp.Or(adminclient.TimerRepeats(timer), "-")
	if t.GetLate() > 0 {
		late = time.Duration(t.GetLate()).Round(time.Millisecond).String()
	}
	return []any{
		time.Unix(0, timer.GetDue()).UTC().Format("2006-01-02T15:04:05.000Z"), late, timerDoes(timer), every,
		timerStatus(t), timer.GetAttempts(), adminclient.TimerReason(t),
	}
}

func timerDoes(timer *recordv1.Timer) string {
	if s := timer.GetSaga(); s != nil {
		return "saga " + s.GetCommand()
	}
	if to := timer.GetDestination(); to != nil {
		return fmt.Sprintf("event %s to %s/%s", timer.GetMessage().GetType(), to.GetKind(), to.GetId())
	}
	return "command " + timer.GetMessage().GetType()
}

func timerStatus(t *nodev1.TimerInfo) string {
	switch problem := t.GetProblem(); {
	case problem != "":
		return strings.ToUpper(problem)
	case t.GetTimer().GetAttempts() > 0:
		return "RETRIED"
	default:
		return "WAITING"
	}
}
