package server

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// RepairEntity implements AdminService.
func (a *admin) RepairEntity(ctx context.Context, req *nodev1.RepairEntityRequest) (*nodev1.RepairEntityResponse, error) {
	if err := a.node.Schemas.Check(req.GetEntity().GetKind()); err != nil {
		return nil, err
	}
	return a.Runtime.Repair(ctx, a.shardFor(req.GetEntity()), req)
}
