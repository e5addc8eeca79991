package server

import (
	"cmp"
	"context"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

const defaultBusiest, maxBusiest = 20, 1000

// ListBusiest implements AdminService.
func (a *admin) ListBusiest(ctx context.Context, req *nodev1.ListBusiestRequest) (*nodev1.ListBusiestResponse, error) {
	list, err := a.Runtime.Busiest(ctx, int(min(cmp.Or(req.GetLimit(), defaultBusiest), maxBusiest)))
	if err != nil {
		return nil, err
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
