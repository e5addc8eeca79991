package console

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"writ/actors/apps/saga"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/explain"
	nodev1 "writ/proto/writ/node/v1"
)

const sagasShown = 100

// sagas counts and lists the sagas that match a filter. Without a state or an entity, those are the open ones.
func (c *console) sagas(ctx context.Context, cluster *nodev1.StatusResponse, q url.Values) (_ any, err error) {
	filter := &nodev1.ListSagasRequest{Tenant: q.Get("tenant"), Command: q.Get("command"), Step: q.Get("step"), States: q["state"], Count: true}
	filter.Kind, filter.Id, _ = strings.Cut(q.Get("entity"), "/")
	if !q.Has("state") && filter.GetId() == "" {
		filter.States = saga.OpenStates()
	}
	counted, missed := adminclient.SurveySagas(ctx, c.admin, cluster, filter)
	groups, list := adminclient.SagaGroups(counted.GetCounts()), []*explain.Saga{}
	// List only the states that come first, so that many waiting sagas do not crowd out a stuck one.
	filter.Count, filter.Limit = false, sagasShown
	for _, states := range [][]string{{saga.Stuck}, {saga.Held}, saga.States()[2:]} {
		filter.States = slices.DeleteFunc(states, func(state string) bool {
			return !slices.ContainsFunc(groups, func(g adminclient.SagaGroup) bool { return g.State == state })
		})
		if len(filter.GetStates()) > 0 && len(list) < sagasShown {
			found, failed := adminclient.SurveySagas(ctx, c.admin, cluster, filter)
			missed = append(missed, failed...)
			for _, info := range found.GetSagas() {
				list = append(list, explain.SagaOf(info))
			}
		}
	}
	if len(groups) == 0 {
		err = adminclient.CheckKinds(ctx, c.admin, filter.GetKind())
	}
	slices.Sort(missed)
	return object{"groups": groups, "sagas": list[:min(len(list), sagasShown)], "missed": slices.Compact(missed)}, err
}

func (c *console) findSaga(ctx context.Context, q url.Values) (*nodev1.SagaInfo, error) {
	ref, err := refOf(q, q.Get("entity"))
	if err != nil {
		return nil, err
	}
	found, err := adminclient.Sagas(ctx, c.admin, &nodev1.ListSagasRequest{
		Tenant: ref.GetTenant(), Kind: ref.GetKind(), Id: ref.GetId(), Saga: q.Get("saga"), Limit: 1, Timeline: true, Payloads: true,
	})
	if err != nil {
		return nil, err
	}
	if len(found.GetSagas()) == 0 {
		return nil, invalid("There is no such saga. One that has ended is kept for one idempotency window, or until its entity is deleted.")
	}
	return found.GetSagas()[0], nil
}

func (c *console) saga(ctx context.Context, q url.Values) (any, error) {
	info, err := c.findSaga(ctx, q)
	if err != nil {
		return nil, err
	}
	return explain.Timeline(ctx, c.admin, info), nil
}

func (c *console) planSaga(ctx context.Context, q url.Values, action string) (*preview, error) {
	title := map[string]string{"cancel": "Cancel the saga", "retry": "Retry the saga", "skip": "Skip the undo", "continue": "Continue the saga", "undo": "Undo the saga"}[action]
	if title == "" {
		return nil, invalid("the action on a saga must be cancel, retry, skip, continue or undo")
	}
	info, err := c.findSaga(ctx, q)
	s, change := explain.SagaOf(info), &nodev1.ChangeSagaRequest{Action: adminclient.SagaActions()[action].Action}
	return &preview{
		Title: title, Notes: []string{fmt.Sprintf("The saga %s of %s is %s at step %s.", s.Command, s.Entity, s.State, s.Step)},
		Choices: []choice{{Plan: adminclient.PlanSagas(c.admin, action, change, []*nodev1.SagaInfo{info}, true)}},
	}, err
}
