package server

import (
	"context"
	"slices"

	"writ/actors/sink"
	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// SettleCall implements AdminService.
func (a *admin) SettleCall(ctx context.Context, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	return atOwner(ctx, a, model.RefOf(req.GetEntity()), func(shard uint32) (*nodev1.SettleCallResponse, error) { return a.settleCall(ctx, shard, req) })
}

func (a *admin) settleCall(ctx context.Context, shard uint32, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.SettleCall)
	}
	res, err := p.Runtime.SettleCall(ctx, shard, req)
	return res, rpc.ToStatus(err)
}

// CountCalls implements AdminService.
func (a *admin) CountCalls(ctx context.Context, req *nodev1.CountCallsRequest) (*nodev1.CountCallsResponse, error) {
	store, err := a.storeIfLeading(ctx, req.GetShard())
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if store == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.CountCalls)
	}
	res, err := CountCalls(ctx, store, a.node.Sinks)
	return res, rpc.ToStatus(err)
}

// EraseCallReasons implements AdminService.
func (a *admin) EraseCallReasons(ctx context.Context, req *nodev1.EraseCallReasonsRequest) (*nodev1.EraseCallReasonsResponse, error) {
	store, err := a.storeIfLeading(ctx, req.GetShard())
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	if store == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.EraseCallReasons)
	}
	res := &nodev1.EraseCallReasonsResponse{}
	notAKind := func(name string) bool { return a.node.Registry.Kind(name) == nil }
	err = eachLedger(ctx, store, notAKind, func(ref model.Ref, ledger *sinkv1.Ledger) error {
		switch {
		case !sink.HasEndedReasons(ledger) || slices.Contains(res.GetUndefinedSinks(), ref.Kind):
			return nil
		case !a.node.Sinks.MayBe(ref.Kind):
			res.UndefinedSinks = append(res.UndefinedSinks, ref.Kind)
			return nil
		}
		_, err := a.node.Parts().Runtime.SettleCall(ctx, req.GetShard(), &nodev1.SettleCallRequest{Entity: model.RecordRef(ref), EraseReasons: true})
		return err
	})
	return res, rpc.ToStatus(err)
}
