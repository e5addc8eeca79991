package server

import (
	"context"

	"golang.org/x/sync/errgroup"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	maxDeleteIDs = 1000
	// deletesAtOnce is the number of concurrent deletions. It is high enough for deletions to share disk
	// syncs, and low enough to leave space for commands in the shard's queue.
	deletesAtOnce = 64
)

// DeleteEntities implements AdminService. It has no single place, because its entities may be in several shards.
func (a *admin) DeleteEntities(ctx context.Context, req *nodev1.DeleteEntitiesRequest) (*nodev1.DeleteEntitiesResponse, error) {
	if err := a.node.checkShardsKnown(); err != nil {
		return nil, err
	}
	if len(req.GetIds()) > maxDeleteIDs {
		return nil, model.Errorf(model.Invalid, "the request names %d entities: delete at most %d at a time", len(req.GetIds()), maxDeleteIDs)
	}
	shards, byShard := a.node.Table.Map(), map[uint32][]string{}
	for _, id := range req.GetIds() {
		shard := shards.Locate(model.Ref{Tenant: req.GetTenant(), Kind: req.GetKind(), ID: id})
		byShard[shard] = append(byShard[shard], id)
	}
	for shard, ids := range byShard {
		if err := a.deleteInShard(ctx, shard, &nodev1.DeleteEntitiesRequest{Tenant: req.GetTenant(), Kind: req.GetKind(), Ids: ids}); err != nil {
			return nil, err
		}
	}
	return &nodev1.DeleteEntitiesResponse{}, nil
}

func (a *admin) deleteInShard(ctx context.Context, shard uint32, req *nodev1.DeleteEntitiesRequest) error {
	return a.node.atLeader(ctx, shard, call{
		here: func() error {
			deletes, ctx := errgroup.WithContext(ctx)
			deletes.SetLimit(deletesAtOnce)
			for _, id := range req.GetIds() {
				deletes.Go(func() error {
					return a.Runtime.Delete(ctx, shard, model.Ref{Tenant: req.GetTenant(), Kind: req.GetKind(), ID: id})
				})
			}
			return deletes.Wait()
		},
		there: invoke(nodev1.AdminService_DeleteEntities_FullMethodName, req, &nodev1.DeleteEntitiesResponse{}),
	})
}
