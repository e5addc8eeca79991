package server

import (
	"context"
	"slices"

	"writ/actors/sink"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// SettleCall implements AdminService.
func (a *admin) SettleCall(ctx context.Context, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	return a.Runtime.SettleCall(ctx, a.shardFor(req.GetEntity()), req)
}

// CountCalls implements AdminService.
func (a *admin) CountCalls(ctx context.Context, req *nodev1.CountCallsRequest) (*nodev1.CountCallsResponse, error) {
	store, err := a.ledStore(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	return CountCalls(ctx, store, a.node.Sinks)
}

// EraseCallReasons implements AdminService.
func (a *admin) EraseCallReasons(ctx context.Context, req *nodev1.EraseCallReasonsRequest) (*nodev1.EraseCallReasonsResponse, error) {
	store, err := a.ledStore(ctx, req.GetShard())
	if err != nil {
		return nil, err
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
		_, err := a.Runtime.SettleCall(ctx, req.GetShard(), &nodev1.SettleCallRequest{Entity: model.RecordRef(ref), EraseReasons: true})
		return err
	})
	return res, err
}
