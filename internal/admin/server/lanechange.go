package server

import (
	"context"

	"writ/actors/entity"
	"writ/internal/api/gateway"
	"writ/internal/localnode"
	"writ/internal/protoref"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// laneOf finds the lane that an operator names, on the leader of its source's
// shard and after a read barrier. leadership is nil on any other node.
func (a *admin) laneOf(ctx context.Context, name *nodev1.LaneName) (p *localnode.Parts, shard uint32, at persistence.LaneName, lane *recordv1.Lane, err error) {
	at = persistence.LaneName{Source: protoref.Entity(name.GetSource()), Destination: protoref.Entity(name.GetDestination())}
	for _, ref := range []entity.Ref{at.Source, at.Destination} {
		if ref.Tenant == "" || ref.Kind == "" || ref.ID == "" {
			return nil, 0, at, nil, entity.Errorf(entity.Invalid, "the lane needs the tenant, kind and id of both its source and its destination")
		}
	}
	if a.node.Table.Shards() == 0 {
		return nil, 0, at, nil, a.node.ErrNotFormed()
	}
	shard = sharding.Locate(a.node.Table.Shards(), at.Source)
	p, leadership, err := a.leading(shard)
	if err != nil || leadership == nil {
		return nil, shard, at, nil, err
	}
	if err := awaitBarrier(ctx, leadership); err != nil {
		return nil, shard, at, nil, err
	}
	store, err := p.Store(shard)
	if err != nil {
		return nil, shard, at, nil, err
	}
	if lane, err = store.Lane(at.Source, at.Destination); err == nil && lane == nil {
		if err = a.findKinds(at.Source.Kind, at.Destination.Kind); err == nil {
			err = entity.Errorf(entity.Invalid, "there is no lane from %v to %v", at.Source, at.Destination)
		}
	}
	return p, shard, at, lane, err
}

// ChangeLane implements AdminService.
func (a *admin) ChangeLane(ctx context.Context, req *nodev1.ChangeLaneRequest) (*nodev1.ChangeLaneResponse, error) {
	p, shard, at, lane, err := a.laneOf(ctx, req.GetLane())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if p == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.ChangeLane)
	}
	store, err := p.Store(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	update, err := UpdateFor(req, lane)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if update != nil { // else the lane is as it should be
		update.Source, update.Destination = protoref.Of(at.Source), protoref.Of(at.Destination)
		if err := p.Runtime.UpdateLane(ctx, shard, update); err != nil {
			return nil, gateway.ToStatus(err)
		}
		if lane, err = store.Lane(at.Source, at.Destination); err != nil {
			return nil, gateway.ToStatus(err)
		}
	}
	return &nodev1.ChangeLaneResponse{Lane: a.lanes(shard, store).Info(at, lane)}, nil
}

// appliedThere asks the destination how far it is.
func (a *admin) appliedThere(ctx context.Context, at persistence.LaneName) (uint64, error) {
	there, err := a.node.Auditor.Lookup(ctx, sharding.Locate(a.node.Table.Shards(), at.Destination), true, at)
	if err != nil {
		return 0, err
	}
	return there[0].GetApplied(), nil
}

// ShowLane implements AdminService.
func (a *admin) ShowLane(ctx context.Context, req *nodev1.ShowLaneRequest) (*nodev1.ShowLaneResponse, error) {
	p, shard, at, lane, err := a.laneOf(ctx, req.GetLane())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if p == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.ShowLane)
	}
	store, err := p.Store(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	res, err := a.lanes(shard, store).Show(req, at, lane)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if applied, err := a.appliedThere(ctx, at); err == nil {
		res.Applied = &applied
	}
	return res, nil
}
