package server

import (
	"cmp"
	"context"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

const defaultBusiest, maxBusiest = 20, 1000

// ListBusiest implements AdminService.
func (a *admin) ListBusiest(ctx context.Context, req *nodev1.ListBusiestRequest) (*nodev1.ListBusiestResponse, error) {
	if node := req.GetNode(); node != "" && node != a.node.ID {
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.ListBusiest)
	}
	p := a.node.Parts()
	if p == nil {
		return nil, rpc.ToStatus(a.node.ErrNotFormed())
	}
	list, err := p.Runtime.Busiest(ctx, int(min(cmp.Or(req.GetLimit(), defaultBusiest), maxBusiest)))
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	res := &nodev1.ListBusiestResponse{}
	for _, e := range list {
		res.Entities = append(res.Entities, &nodev1.BusyEntity{
			Entity: model.RecordRef(e.Ref), Node: a.node.ID, Shard: e.Shard, Busy: e.Busy, Handled: e.Handled, Refused: e.Refused,
			WaitingClients: uint32(e.Clients), WaitingBackground: uint32(e.Background),
			WaitSeconds: e.Wait.Seconds(), RunningSeconds: e.Running.Seconds(),
		})
	}
	return res, nil
}
