package server

import (
	"context"

	"google.golang.org/grpc"

	"writ/base/metastate"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// Inspect implements AdminService. It describes everything that is stored about one entity.
func (a *admin) Inspect(ctx context.Context, req *nodev1.InspectRequest) (*nodev1.InspectResponse, error) {
	ref := model.RefOf(req.GetEntity())
	if ref.Tenant == "" || ref.Kind == "" || ref.ID == "" {
		return nil, model.Errorf(model.Invalid, "the entity needs a tenant, kind and id")
	}
	led, store, err := a.afterBarrier(ctx, a.shardFor(req.GetEntity()))
	if err != nil {
		return nil, err
	}
	dated, undated, shared := store.KeyHorizon(ref.Kind)
	res := &nodev1.InspectResponse{
		Shard: led.Shard(), Leader: a.node.ID, Term: led.leadership.Term(),
		LogTime: led.leadership.LogTime(), ExpiredThrough: max(dated, undated, shared), RestoredAt: metastate.FenceTime(a.Restore()),
	}
	if err := Inspect(store, a.node.Registry.Kind(ref.Kind), ref, req, res); err != nil {
		return nil, err
	}
	message, since := a.Runtime.HungHandler(ref)
	res.HungOn, res.HungFor = message, int64(since)
	// Check the kind's name only if nothing is stored, because the name is then probably misspelled. Stored
	// data is shown even if its kind is no longer registered.
	if res.GetEntity() == nil && res.GetKey() == nil && len(res.GetIncoming()) == 0 && len(res.GetOutgoing()) == 0 {
		if err := a.findKinds(ref.Kind); err != nil {
			return nil, err
		}
	}
	return res, nil
}

// findKinds returns an error if a name is neither a kind nor a sink. The error lists the registered kinds.
func (m *member) findKinds(kinds ...string) error {
	for _, kind := range kinds {
		if _, err := m.node.Registry.Find(kind); err != nil && m.node.Sinks.Find(kind) != nil {
			return err
		}
	}
	return nil
}

// ListTimers implements AdminService.
func (a *admin) ListTimers(req *nodev1.ListTimersRequest, stream grpc.ServerStreamingServer[nodev1.TimerInfo]) error {
	store, err := a.ledStore(stream.Context(), req.GetShard())
	if err != nil {
		return err
	}
	return ListTimers(stream.Context(), store, req, a.node.Clocks.ClusterTime().UnixNano(), func(t *nodev1.TimerInfo) error {
		if t.GetLate() > 0 && t.GetTimer().GetNext() != 0 && t.GetTimer().GetReason() == "" {
			t.Timer.Reason = a.Runtime.TimerDelay(req.GetShard(), model.RefOf(t.GetEntity()), t.GetName())
		}
		return stream.Send(t)
	})
}

// ListLanes implements AdminService.
func (a *admin) ListLanes(req *nodev1.ListLanesRequest, stream grpc.ServerStreamingServer[nodev1.LaneInfo]) error {
	store, err := a.ledStore(stream.Context(), req.GetShard())
	if err != nil {
		return err
	}
	return a.lanes(req.GetShard(), store).List(req, stream.Send)
}

// ListOutbox implements AdminService.
func (a *admin) ListOutbox(req *nodev1.ListOutboxRequest, stream grpc.ServerStreamingServer[nodev1.OutboxRow]) error {
	store, err := a.ledStore(stream.Context(), req.GetShard())
	if err != nil {
		return err
	}
	if req.GetChain() != 0 {
		return a.lanes(req.GetShard(), store).Chain(stream.Context(), req, stream.Send)
	}
	return a.lanes(req.GetShard(), store).Outbox(req, stream.Send)
}

func (m *member) lanes(shard uint32, store *persistence.Store) Lanes {
	return Lanes{Store: store, Unpurged: m.Runtime.UnpurgedLanes(shard), Trouble: func(at persistence.LaneName) string {
		return m.Runtime.LaneTrouble(shard, at.Source, at.Destination)
	}}
}
