package server

import (
	"context"

	"writ/internal/api/grpcerr"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
)

// SettleCall implements AdminService.
func (a *admin) SettleCall(ctx context.Context, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	return atOwner(ctx, a, protoref.Entity(req.GetEntity()), func(shard uint32) (*nodev1.SettleCallResponse, error) { return a.settleCall(ctx, shard, req) })
}

func (a *admin) settleCall(ctx context.Context, shard uint32, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, grpcerr.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.SettleCall)
	}
	return &nodev1.SettleCallResponse{}, grpcerr.ToStatus(p.Runtime.SettleCall(ctx, shard, req))
}

// CountCalls implements AdminService.
func (a *admin) CountCalls(ctx context.Context, req *nodev1.CountCallsRequest) (*nodev1.CountCallsResponse, error) {
	store, err := a.storeIfLeading(ctx, req.GetShard())
	if err != nil {
		return nil, grpcerr.ToStatus(err)
	}
	if store == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.CountCalls)
	}
	res, err := CountCalls(ctx, store, a.node.Sinks)
	return res, grpcerr.ToStatus(err)
}
