package query

import (
	"cmp"
	"context"
	"slices"

	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// maxGroups is the number of tenants in one page.
const maxGroups = 1000

// Groups returns the kinds of one tenant, with the number of their entities. A kind whose entities are all
// deleted is included until they are purged. It reads no entity.
func (s *Service) Groups(ctx context.Context, tenant string) (*nodev1.GroupsPart, error) {
	return s.groups(ctx, tenant, &nodev1.SearchGroups{})
}

// Tenants is like Groups, but returns a page of the tenants that have entities of one kind.
func (s *Service) Tenants(ctx context.Context, kind, afterTenant string) (*nodev1.GroupsPart, error) {
	return s.groups(ctx, "", &nodev1.SearchGroups{Kind: kind, AfterTenant: afterTenant})
}

func (s *Service) groups(ctx context.Context, tenant string, req *nodev1.SearchGroups) (*nodev1.GroupsPart, error) {
	shards, err := s.shards()
	if err != nil {
		return nil, err
	}
	parts, err := route.AllShards(ctx, shards, func(ctx context.Context, shard uint32) (*nodev1.GroupsPart, error) {
		res, err := s.ask(ctx, &nodev1.SearchRequest{Shard: shard, Tenant: tenant, Leader: true, Call: &nodev1.SearchRequest_Groups{Groups: req}})
		return res.GetGroups(), err
	})
	all := &nodev1.GroupsPart{}
	for _, part := range parts {
		all.Groups = append(all.Groups, part.GetGroups()...)
		all.More, all.EventsWaiting = all.GetMore() || part.GetMore(), all.GetEventsWaiting() || part.GetEventsWaiting()
		all.EventsStopped = all.GetEventsStopped() || part.GetEventsStopped()
		all.SagasOpen = all.GetSagasOpen() || part.GetSagasOpen()
	}
	// A shard that has more has sent a full page, so the page of the sum ends no later than that shard's.
	sumGroups(all, tenant == "")
	return all, err
}

// sumGroups sorts the groups, and adds up those of the same tenant and kind.
func sumGroups(part *nodev1.GroupsPart, paged bool) {
	order := func(a, b *nodev1.GroupsPart_Group) int {
		return cmp.Or(cmp.Compare(a.GetTenant(), b.GetTenant()), cmp.Compare(a.GetKind(), b.GetKind()))
	}
	var sums []*nodev1.GroupsPart_Group
	for _, g := range slices.SortedFunc(slices.Values(part.GetGroups()), order) {
		if last := len(sums) - 1; last >= 0 && order(sums[last], g) == 0 {
			sums[last].Live += g.GetLive()
		} else {
			sums = append(sums, g)
		}
	}
	part.Groups = sums
	if paged && len(sums) > maxGroups {
		part.Groups, part.More = sums[:maxGroups], true
	}
}

func searchGroups(store *persistence.Store, tenant string, req *nodev1.SearchGroups) (*nodev1.SearchResponse, error) {
	part := &nodev1.GroupsPart{}
	for n := range store.AllIndexStats {
		if n.Tenant == tenant || tenant == "" && n.Kind == req.GetKind() && n.Tenant > req.GetAfterTenant() && n.Live > 0 {
			part.Groups = append(part.Groups, &nodev1.GroupsPart_Group{Tenant: n.Tenant, Kind: n.Kind, Live: uint64(n.Live)})
		}
	}
	sumGroups(part, tenant == "")
	if tenant == "" {
		return &nodev1.SearchResponse{Groups: part}, nil
	}
	var err error
	part.EventsWaiting, err = eventsWaiting(store, persistence.OpenLanes, tenant)
	if err == nil && part.GetEventsWaiting() {
		part.EventsStopped, err = eventsWaiting(store, persistence.StoppedLanes, tenant)
	}
	if err == nil {
		part.SagasOpen, err = store.TenantHasTimer(tenant, model.OpenSagaPrefix, len(model.OpenSagaPrefix)+model.SagaIDLength)
	}
	return &nodev1.SearchResponse{Groups: part}, err
}

// eventsWaiting reports whether a shard holds an undelivered event of a tenant.
func eventsWaiting(store *persistence.Store, among persistence.Which, tenant string) (bool, error) {
	first := model.Ref{Tenant: tenant} // without a destination, the search would begin with the shard's first tenant
	for after := (persistence.LaneName{Source: first, Destination: first}); ; {
		open, err := store.LanesOf(among, after, 1)
		if len(open) == 0 || open[0].Source.Tenant != tenant {
			return false, err
		}
		after = open[0].LaneName // a paused lane is open even if it has no events
		if events, err := store.Rows(after.Source, after.Destination, open[0].Lane.GetConfirmed()+1, 1, 0); len(events) > 0 || err != nil {
			return len(events) > 0, err
		}
	}
}
