package node

import (
	"context"

	"google.golang.org/grpc"

	"writ/actors/entity"
	adminserver "writ/internal/admin/server"
	"writ/internal/api/gateway"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Inspect implements AdminService: all that is stored about one entity.
func (a *admin) Inspect(ctx context.Context, req *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	ref := persistence.RefOf(req.GetEntity())
	if ref.Tenant == "" || ref.Kind == "" || ref.ID == "" {
		return nil, gateway.ToStatus(entity.Errorf(entity.Invalid, "name the entity by tenant, kind and id"))
	}
	if a.node.table.Shards() == 0 {
		return nil, gateway.ToStatus(a.node.errNotFormed())
	}
	shard := sharding.Locate(a.node.table.Shards(), ref)
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.Inspect)
	}
	if err := awaitBarrier(ctx, leadership); err != nil {
		return nil, gateway.ToStatus(err)
	}
	store, err := p.store(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	res := &nodev1.InspectResponse{
		Shard: shard, Leader: a.node.cfg.ID, Term: leadership.Term(),
		LogTime: leadership.LogTime(), ExpiredThrough: store.ExpiredThrough(), RestoredAt: p.restoredAt(),
	}
	if err := adminserver.Inspect(store, a.node.registry.Kind(ref.Kind), ref, req, res); err != nil {
		return nil, gateway.ToStatus(err)
	}
	// What a program of earlier days has stored is shown; nothing, of a kind that
	// is not registered, is a misspelt name.
	if res.GetEntity() == nil && res.GetKey() == nil && len(res.GetIncoming()) == 0 && len(res.GetOutgoing()) == 0 {
		if err := a.findKinds(ref.Kind); err != nil {
			return nil, gateway.ToStatus(err)
		}
	}
	return res, nil
}

// findKinds refuses kinds that are not registered, with the list of those that are.
func (a *admin) findKinds(kinds ...string) error {
	for _, kind := range kinds {
		if _, err := a.node.registry.Find(kind); err != nil && a.node.sinks.Find(kind) != nil {
			return err
		}
	}
	return nil
}

// ListTimers implements AdminService.
func (a *admin) ListTimers(req *nodev1.ListTimersRequest, stream grpc.ServerStreamingServer[nodev1.TimerInfo]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return gateway.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListTimers)
	}
	return gateway.ToStatus(adminserver.ListTimers(store, req, a.node.cfg.Clock().UnixNano(), stream.Send))
}

// ListLanes implements AdminService.
func (a *admin) ListLanes(req *nodev1.ListLanesRequest, stream grpc.ServerStreamingServer[nodev1.LaneInfo]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return gateway.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListLanes)
	}
	return gateway.ToStatus(a.lanes(req.GetShard(), store).List(req, stream.Send))
}

// ListOutbox implements AdminService.
func (a *admin) ListOutbox(req *nodev1.ListOutboxRequest, stream grpc.ServerStreamingServer[nodev1.OutboxRow]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return gateway.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListOutbox)
	}
	return gateway.ToStatus(a.lanes(req.GetShard(), store).Outbox(req, stream.Send))
}

func (a *admin) lanes(shard uint32, store *persistence.Store) adminserver.Lanes {
	return adminserver.Lanes{Store: store, Trouble: func(at persistence.LaneName) string {
		return a.node.parts().runtime.LaneTrouble(shard, at.Source, at.Destination)
	}}
}
