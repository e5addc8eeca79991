package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"writ/actors/apps/saga"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/bulk"
	nodev1 "writ/proto/writ/node/v1"
)

// sagasChangeCommand applies the action that its subcommand names.
type sagasChangeCommand struct {
	sagaChange `embed:""`
	All        bool   `help:"All sagas for which the action is meant."`
	File       string `short:"f" placeholder:"FILE" help:"Only the sagas in this file, or - for standard input. It has lines of \"writ sagas list --json\"."`
}

// sagaChange holds the flags that all changes of sagas share.
type sagaChange struct {
	sagaFilter  `embed:""`
	Yes         bool `help:"Apply the change. Without this flag, the matching sagas are only listed."`
	changeFlags `embed:"" set:"json=one JSON object for each saga, as it was before the change"`
}

func (c *sagasChangeCommand) change(ctx context.Context, std streams) (any, error) {
	if !c.All && c.File == "" && c.Tenant+c.Kind+c.Entity+c.Saga+c.Key+c.Command+c.State+c.Step == "" {
		return nil, usage("say which sagas to %s: --entity KIND/ID, another filter, --file or --all", c.action)
	}
	action := adminclient.SagaActions()[c.action]
	list, err := c.selected(ctx, action)
	if err == nil && c.File != "" {
		list, err = sagasInFile(std, c.File, list)
	}
	if selected := len(list); err == nil && c.Saga == "" {
		if list, err = adminclient.WithoutFollowers(ctx, c.admin, action.Action, list, c.Entity != "" || c.File != ""); err == nil && len(list) < selected {
			fmt.Fprintf(std.err, "left out %s with a parent: a child follows the decision on its parent\n", count(selected-len(list), "saga"))
		}
	}
	if err != nil {
		return nil, err
	}
	return c.apply(ctx, std, action, &nodev1.ChangeSagaRequest{Action: action.Action}, list)
}

// selected returns the sagas that the flags select, and for which the action is meant. If the flags name an entity or
// a key and there is none, it returns the other open ones, so that the node decides and gives its reason.
func (c *sagaChange) selected(ctx context.Context, action adminclient.SagaAction) ([]*nodev1.SagaInfo, error) {
	timeline := c.action == "settle" // its preview describes the call
	found, err := c.find(ctx, &nodev1.ListSagasRequest{States: action.States, Timeline: timeline})
	if err == nil && action.Action == nodev1.ChangeSagaRequest_CANCEL {
		found.Sagas = slices.DeleteFunc(found.GetSagas(), func(s *nodev1.SagaInfo) bool { return s.GetSaga().GetFailure() != nil })
	}
	named := c.Entity+c.Key != ""
	if err == nil && named && len(found.GetSagas()) == 0 {
		found, err = c.find(ctx, &nodev1.ListSagasRequest{States: saga.OpenStates(), Timeline: timeline})
	}
	list := slices.DeleteFunc(found.GetSagas(), func(s *nodev1.SagaInfo) bool { return !saga.IsOpen(s.GetSaga()) })
	if err == nil && named && len(list) == 0 {
		c.noteEntityTenant(ctx, c.Tenant, c.Entity)
		err = errors.New(`no open saga matches: "writ sagas show" with the same filter shows those that have ended`)
	}
	return list, err
}

// sagasInFile returns those of the sagas that a file names.
func sagasInFile(std streams, path string, list []*nodev1.SagaInfo) ([]*nodev1.SagaInfo, error) {
	type sagaName struct{ Tenant, Entity, Saga string }
	named := map[sagaName]bool{}
	if err := eachItem(path, func(item bulk.Item) error {
		var s sagaName
		if json.Unmarshal(item.Text, &s) != nil || s.Tenant == "" || s.Entity == "" || s.Saga == "" {
			return errors.New(`it must be a JSON object with "tenant", "entity" and "saga", as "writ sagas list --json" prints it`)
		}
		named[s] = true
		return nil
	}); err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(s *nodev1.SagaInfo) bool {
		return !named[sagaName{s.GetEntity().GetTenant(), nameOf(s.GetEntity()), s.GetSaga().GetId()}]
	})
	if left := len(named) - len(list); left > 0 {
		fmt.Fprintf(std.err, "warning: %s of %s left out: not found, or in another state\n", count(left, "saga"), fileName(path))
	}
	return list, nil
}

// apply sends a change for each saga, or previews it. It prints the sagas that take it. One that fails does not stop
// the others.
func (c *sagaChange) apply(ctx context.Context, std streams, action adminclient.SagaAction, change *nodev1.ChangeSagaRequest, list []*nodev1.SagaInfo) (any, error) {
	// A cancellation may meet a saga that has moved on, unless its position has selected it.
	plan := adminclient.PlanSagas(c.admin, c.action, change, list, change.GetAction() != nodev1.ChangeSagaRequest_CANCEL || c.Step+c.State != "")
	plan.Run(ctx, c.preview)
	taken, err := plan.Results()
	table := newSagaTable(std.out, false, len(taken))
	var result jsonLines
	var parents []string
	for _, item := range taken {
		result, parents = append(result, sagaRow(table, item.Saga)), append(parents, item.Note)
	}
	table.end()
	switch {
	case len(list) == 0:
		fmt.Fprintln(std.err, "no saga matches")
	case len(taken) == 0:
	case !c.preview:
		fmt.Fprintln(std.err, action.Done, count(len(taken), "saga"))
	default:
		printLines(std.err, append(parents, action.Follows))
		return result, cmp.Or(err, unconfirmed("nothing was changed: add --yes to change %s", count(len(taken), "saga")))
	}
	return result, err
}

type sagasSettleCommand struct {
	sagaChange `embed:""`
	Call       uint32  `placeholder:"N" help:"The number of the call, as \"writ sagas show\" prints it. It is needed if several can be settled."`
	Happened   bool    `xor:"verdict" help:"The call took effect, or you have done its work by hand."`
	Failed     bool    `xor:"verdict" help:"The call had no effect. If Writ has held it back after a restore or recovery, this SENDS it. Otherwise the saga treats it as refused, so it must never take effect."`
	Reply      *string `placeholder:"JSON" help:"With --happened: the reply, which the saga's next step and the undo get."`
}

func (c *sagasSettleCommand) change(ctx context.Context, std streams) (any, error) {
	action := adminclient.SagaActions()["settle"]
	change := &nodev1.ChangeSagaRequest{Action: action.Action, Call: c.Call}
	switch {
	case c.Entity == "" || c.Happened == c.Failed:
		return nil, usage("give --entity KIND/ID, and --happened or --failed")
	case c.Reply != nil && (c.Failed || !json.Valid([]byte(*c.Reply))):
		return nil, usage(`--reply needs --happened, and must be JSON, such as '{"id": "ch_1"}'`)
	case c.Reply != nil:
		change.Reply = []byte(*c.Reply)
	case c.Failed:
		change.Action = nodev1.ChangeSagaRequest_SETTLE_FAILED
	}
	list, err := c.selected(ctx, action)
	if err != nil {
		return nil, err
	}
	if len(list) > 1 {
		return nil, usage(`%d sagas match, and each needs its own verdict: add --saga ID from "writ sagas list"`, len(list))
	}
	if c.Failed && len(list) == 1 && len(list[0].GetSaga().GetSteps()) > 0 {
		action = c.describeFailed(action, list[0])
	}
	return c.apply(ctx, std, action, change, list)
}

// describeFailed makes the preview and the result say what --failed does to a saga. The node refuses the verdict if the
// saga has changed since, or if it could mean several calls.
func (c *sagasSettleCommand) describeFailed(action adminclient.SagaAction, s *nodev1.SagaInfo) adminclient.SagaAction {
	for _, at := range saga.Pending(s.GetSaga()) {
		if call := at.Call; saga.IsHeldBack(call) && (c.Call == 0 || c.Call == call.GetNumber()) {
			to := oneLine(call.GetKind() + "/" + call.GetId())
			action.Follows = fmt.Sprintf("Call %d was held back, so --failed SENDS it to %s, unless the saga no longer needs it. If it has already taken effect, it then does so twice.", call.GetNumber(), to)
			action.Done = "Writ sends the call to " + to + ", unless the saga no longer needs it: " + action.Done
			return action
		}
	}
	action.Follows = "The call is not sent again, and counts as refused. " + action.Follows
	action.Done = "the call counts as refused: " + action.Done
	return action
}
