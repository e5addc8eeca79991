package actors

import (
	"context"

	"writ/actors/internal/admission"
	nodev1 "writ/proto/writ/node/v1"
)

// Repair replaces the state of an entity, and optionally its tables, without running a handler. This node
// must lead the entity's shard. If the request has no expected version, Repair changes nothing and only
// reports what would change.
func (r *Runtime) Repair(ctx context.Context, number uint32, req *nodev1.RepairEntityRequest) (*nodev1.RepairEntityResponse, error) {
	c := admission.NewCall(ctx)
	if err := r.node.OpenRepair(c, req); err != nil {
		return nil, err
	}
	res, err := r.enter(ctx, number, c)
	if err != nil {
		return nil, err
	}
	return res.(*nodev1.RepairEntityResponse), nil
}
