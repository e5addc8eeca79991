package server

import (
	"context"

	"google.golang.org/grpc"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/rpc"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// Inspect implements AdminService. It describes everything that is stored about one entity.
func (a *admin) Inspect(ctx context.Context, req *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	ref := model.RefOf(req.GetEntity())
	if ref.Tenant == "" || ref.Kind == "" || ref.ID == "" {
		return nil, rpc.ToStatus(model.Errorf(model.Invalid, "the entity needs a tenant, kind and id"))
	}
	return atOwner(ctx, a, ref, func(shard uint32) (*nodev1.InspectResponse, error) { return a.inspect(ctx, shard, ref, req) })
}

func (a *admin) inspect(ctx context.Context, shard uint32, ref model.Ref, req *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.Inspect)
	}
	if err := awaitBarrier(ctx, leadership); err != nil {
		return nil, rpc.ToStatus(err)
	}
	store, err := p.Store(shard)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	dated, undated, shared := store.KeyHorizon(ref.Kind)
	res := &nodev1.InspectResponse{
		Shard: shard, Leader: a.node.ID, Term: leadership.Term(),
		LogTime: leadership.LogTime(), ExpiredThrough: max(dated, undated, shared), RestoredAt: metastate.FenceTime(p.Restore()),
	}
	if err := Inspect(store, a.node.Registry.Kind(ref.Kind), ref, req, res); err != nil {
		return nil, rpc.ToStatus(err)
	}
	message, since := p.Runtime.HungHandler(ref)
	res.HungOn, res.HungFor = message, int64(since)
	// Check the kind's name only if nothing is stored, because the name is then probably misspelled. Stored
	// data is shown even if its kind is no longer registered.
	if res.GetEntity() == nil && res.GetKey() == nil && len(res.GetIncoming()) == 0 && len(res.GetOutgoing()) == 0 {
		if err := a.findKinds(ref.Kind); err != nil {
			return nil, rpc.ToStatus(err)
		}
	}
	return res, nil
}

// findKinds returns an error if a name is neither a kind nor a sink. The error lists the registered kinds.
func (a *admin) findKinds(kinds ...string) error {
	for _, kind := range kinds {
		if _, err := a.node.Registry.Find(kind); err != nil && a.node.Sinks.Find(kind) != nil {
			return err
		}
	}
	return nil
}

// ListTimers implements AdminService.
func (a *admin) ListTimers(req *nodev1.ListTimersRequest, stream grpc.ServerStreamingServer[nodev1.TimerInfo]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return rpc.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListTimers)
	}
	runtime := a.node.Parts().Runtime
	return rpc.ToStatus(ListTimers(stream.Context(), store, req, a.node.Clocks.ClusterTime().UnixNano(), func(t *nodev1.TimerInfo) error {
		if t.GetLate() > 0 && t.GetTimer().GetNext() != 0 && t.GetTimer().GetReason() == "" {
			t.Timer.Reason = runtime.TimerDelay(req.GetShard(), model.RefOf(t.GetEntity()), t.GetName())
		}
		return stream.Send(t)
	}))
}

// ListLanes implements AdminService.
func (a *admin) ListLanes(req *nodev1.ListLanesRequest, stream grpc.ServerStreamingServer[nodev1.LaneInfo]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return rpc.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListLanes)
	}
	return rpc.ToStatus(a.lanes(req.GetShard(), store).List(req, stream.Send))
}

// ListOutbox implements AdminService.
func (a *admin) ListOutbox(req *nodev1.ListOutboxRequest, stream grpc.ServerStreamingServer[nodev1.OutboxRow]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return rpc.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.ListOutbox)
	}
	if req.GetChain() != 0 {
		return rpc.ToStatus(a.lanes(req.GetShard(), store).Chain(stream.Context(), req, stream.Send))
	}
	return rpc.ToStatus(a.lanes(req.GetShard(), store).Outbox(req, stream.Send))
}

func (a *admin) lanes(shard uint32, store *persistence.Store) Lanes {
	runtime := a.node.Parts().Runtime
	return Lanes{Store: store, Unpurged: runtime.UnpurgedLanes(shard), Trouble: func(at persistence.LaneName) string {
		return runtime.LaneTrouble(shard, at.Source, at.Destination)
	}}
}
