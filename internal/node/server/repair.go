package server

import (
	"context"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// RepairEntity implements AdminService.
func (a *admin) RepairEntity(ctx context.Context, req *nodev1.RepairEntityRequest) (*nodev1.RepairEntityResponse, error) {
	if err := a.node.Schemas.Check(req.GetEntity().GetKind()); err != nil {
		return nil, rpc.ToStatus(err)
	}
	return atOwner(ctx, a, model.RefOf(req.GetEntity()), func(shard uint32) (*nodev1.RepairEntityResponse, error) {
		p, leadership, err := a.leading(shard)
		if err != nil {
			return nil, rpc.ToStatus(err)
		}
		if leadership == nil {
			return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.RepairEntity)
		}
		res, err := p.Runtime.Repair(ctx, shard, req)
		return res, rpc.ToStatus(err)
	})
}
