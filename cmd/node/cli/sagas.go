package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/saga"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/explain"
	nodev1 "writ/proto/writ/node/v1"
)

// sagasCommand shows and repairs sagas.
type sagasCommand struct {
	List     sagasListCommand   `cmd:"" default:"withargs" help:"List sagas with their state, their step and what they wait for. By default, only the open ones."`
	Count    sagasCountCommand  `cmd:"" help:"Count sagas by their state and step. By default, only the open ones."`
	Show     sagasShowCommand   `cmd:"" help:"Show the steps of an entity's sagas, with their times, answers and undos."`
	Cancel   sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"Make sagas start nothing new, and undo what has taken effect."`
	Retry    sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"Try a failing step or a rejected undo again, after its cause is fixed."`
	Skip     sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"Leave out an undo that fails, and go on with the others. Its request stays in effect."`
	Settle   sagasSettleCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"State whether a saga's request or undo took effect, or supply a reply that cannot be read."`
	Continue sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"Let sagas go on that are held after a restore."`
	Undo     sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"Undo sagas that are held after a restore."`
	Abandon  sagasChangeCommand `cmd:"" calls:"node.v1.AdminService/ChangeSaga" help:"End sagas at once, without undoing anything more."`
}

// sagaFilter holds the flags that select sagas.
type sagaFilter struct {
	target  `embed:""`
	Tenant  string `placeholder:"TENANT" nonempty:"" help:"Only sagas of this tenant. Default: all tenants, but with --entity the token's own."`
	Kind    string `placeholder:"KIND" nonempty:"" help:"Only sagas of this kind."`
	Entity  string `placeholder:"KIND/ID" nonempty:"" help:"Only sagas of this entity."`
	Saga    string `placeholder:"ID" nonempty:"" help:"With --entity: only the saga with this id."`
	Key     string `placeholder:"KEY" nonempty:"" help:"Only sagas whose command has this idempotency key."`
	Command string `placeholder:"TYPE" nonempty:"" help:"Only sagas of this command."`
	State   string `placeholder:"STATE,..." nonempty:"" help:"Only sagas in these states: running, waiting, undoing, stuck, held, completed, undone, abandoned, or all."`
	Step    string `placeholder:"NAME" nonempty:"" help:"Only sagas at this step."`
}

// find completes a request from the flags, and returns what it selects. The request's states are the default.
func (f *sagaFilter) find(ctx context.Context, req *nodev1.ListSagasRequest) (*nodev1.ListSagasResponse, error) {
	req.Tenant, req.Kind, req.Saga, req.Key, req.Command, req.Step = f.Tenant, f.Kind, f.Saga, []byte(f.Key), f.Command, f.Step
	if f.State == "all" {
		req.States = nil
	} else if f.State != "" {
		req.States = strings.Split(f.State, ",")
	}
	for _, state := range req.GetStates() {
		if !slices.Contains(saga.States(), state) {
			return nil, usage("there is no state %q: give all, or some of %s", state, strings.Join(saga.States(), ","))
		}
	}
	if f.Saga != "" && f.Entity == "" {
		return nil, usage("--saga needs --entity, because the sagas of two entities can have the same id")
	}
	if err := f.selectEntity(ctx, f.Entity, &req.Tenant, &req.Kind, &req.Id); err != nil {
		return nil, err
	}
	found, err := adminclient.Sagas(ctx, f.admin, req)
	if err == nil && len(found.GetSagas())+len(found.GetCounts()) == 0 {
		err = adminclient.CheckKinds(ctx, f.admin, req.GetKind())
	}
	return found, err
}

// first returns at most limit sagas, or all if that is 0. It says so if it leaves some out.
func (f *sagaFilter) first(ctx context.Context, std streams, req *nodev1.ListSagasRequest, limit uint32) ([]*nodev1.SagaInfo, error) {
	if limit > 0 {
		req.Limit = limit + 1
	}
	found, err := f.find(ctx, req)
	if err == nil && len(found.GetSagas()) == 0 {
		f.noteEntityTenant(ctx, f.Tenant, f.Entity)
	}
	if err != nil || limit == 0 || len(found.GetSagas()) <= int(limit) {
		return found.GetSagas(), err
	}
	fmt.Fprintf(std.err, "warning: more than %s match: narrow the filter, or use --limit 0\n", count(limit, "saga"))
	return found.GetSagas()[:limit], nil
}

// sagaSearch holds the flags of the subcommands that only look for sagas.
type sagaSearch struct {
	sagaFilter `embed:""`
	ExternalID string `name:"external-id" placeholder:"KEY" nonempty:"" help:"Only sagas with a call that its receiver knows by this idempotency key or id. It also finds those that have ended."`
}

// noMatch says that no saga was found. A key that was given may be a call's instead of a command's.
func (s *sagaSearch) noMatch(why string) string {
	if s.Key != "" {
		why += ". " + explain.ExternalIDHint(s.Key)
	}
	return "no saga matches" + why
}

// endedSagasExpire explains why a saga that has ended may not be found.
const endedSagasExpire = "; one that has ended is kept for one idempotency window, or until its entity is deleted"

type sagasListCommand struct {
	sagaSearch `embed:""`
	Limit      uint32 `default:"1000" help:"Print at most this many sagas. 0 prints all."`
	JSON       bool   `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *sagasListCommand) Run(ctx context.Context, std streams) error {
	req, why := &nodev1.ListSagasRequest{States: saga.OpenStates()}, ""
	if c.ExternalID != "" {
		req, why = &nodev1.ListSagasRequest{ExternalId: c.ExternalID}, endedSagasExpire
	}
	list, err := c.first(ctx, std, req, c.Limit)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		fmt.Fprintln(std.err, c.noMatch(why))
	}
	table := newSagaTable(std.out, c.JSON, len(list))
	for _, s := range list {
		sagaRow(table, s)
	}
	return table.Flush()
}

// newSagaTable returns the table for a number of sagas. An empty one has no header.
func newSagaTable(out io.Writer, asJSON bool, sagas int) *table {
	return newListing(out, asJSON || sagas == 0, "TENANT", "ENTITY", "SAGA", "COMMAND", "BEGAN", "STATE", "STEP", "PROBLEM", "WAITS FOR")
}

// sagaRow adds a saga to a table, and returns its JSON.
func sagaRow(table *table, info *nodev1.SagaInfo) *explain.Saga {
	s := explain.SagaOf(info)
	table.item(s, s.Tenant, s.Entity, s.ID, s.Command, s.BeganAt.Format(time.RFC3339), s.State, s.Step, cmp.Or(s.Problem, "-"), cmp.Or(s.WaitsFor, "-"))
	return s
}

type sagasCountCommand struct {
	sagaFilter `embed:""`
	JSON       bool `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *sagasCountCommand) Run(ctx context.Context, std streams) error {
	found, err := c.find(ctx, &nodev1.ListSagasRequest{States: saga.OpenStates(), Count: true})
	if err != nil {
		return err
	}
	if len(found.GetCounts()) == 0 {
		c.noteEntityTenant(ctx, c.Tenant, c.Entity)
	}
	table := newListing(std.out, c.JSON, "KIND", "COMMAND", "STATE", "STEP", "PROBLEM", "SAGAS", "OLDEST BEGAN")
	for _, g := range adminclient.SagaGroups(found.GetCounts()) {
		table.item(g, g.Kind, g.Command, g.State, g.Step, cmp.Or(g.Problem, "-"), g.Count, g.Oldest.Format(time.RFC3339))
	}
	return table.Flush()
}

type sagasShowCommand struct {
	sagaSearch `embed:""`
	Payloads   bool   `help:"Also show the contents of requests. Only open and abandoned sagas keep them."`
	Limit      uint32 `default:"20" help:"Print at most this many sagas. 0 prints all."`
	JSON       bool   `name:"json" help:"Print one JSON object per line."`
}

// Run implements the subcommand.
func (c *sagasShowCommand) Run(ctx context.Context, std streams) error {
	if c.Entity+c.Key+c.ExternalID+c.State == "" {
		return usage("say which sagas to show: --entity KIND/ID, --key KEY, --external-id KEY or --state STATE")
	}
	list, err := c.first(ctx, std, &nodev1.ListSagasRequest{Timeline: true, Payloads: c.Payloads, ExternalId: c.ExternalID}, c.Limit)
	if err == nil && len(list) == 0 {
		return errors.New(c.noMatch(endedSagasExpire))
	}
	for i := 0; i < len(list) && err == nil; i++ {
		s := explain.Timeline(ctx, c.admin, list[i])
		if c.JSON {
			err = json.NewEncoder(std.out).Encode(s)
			continue
		}
		if i > 0 {
			fmt.Fprintln(std.out)
		}
		s.Print(std.out)
	}
	return err
}
