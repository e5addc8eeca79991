package server

import (
	"context"
	"maps"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/node/localnode"
	"writ/internal/services/schemaguard"
	nodev1 "writ/proto/writ/node/v1"
)

// RecordKinds stores schemas in the meta state, and waits until this node has applied them.
func (s *Server) RecordKinds(ctx context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
	res, err := (&admin{node: s}).RecordKinds(ctx, req)
	if err != nil {
		return nil, err
	}
	return res, awaitVersion(ctx, s.Parts(), res.GetVersion())
}

// RecordKinds implements AdminService.
func (a *admin) RecordKinds(ctx context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
	return atMetaLeader(ctx, a, req, nodev1.AdminServiceClient.RecordKinds, func(p *localnode.Parts) (*nodev1.RecordKindsResponse, error) {
		err := p.Meta.Update(ctx, func(state *nodev1.MetaState) error { return schemaguard.Apply(state, req) })
		return &nodev1.RecordKindsResponse{Version: p.Meta.State().GetVersion()}, err
	})
}

// GetSchemaHistory implements AdminService. It leaves out the kinds that the caller's token does not cover.
func (a *admin) GetSchemaHistory(ctx context.Context, req *nodev1.GetSchemaHistoryRequest) (*nodev1.GetSchemaHistoryResponse, error) {
	id, err := a.node.Keys.Credentials.Authenticate(ctx)
	if err == nil && req.GetCurrent() {
		err = a.node.catchUp()
	}
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	h, err := a.node.Schemas.History()
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	state := a.node.MetaState()
	res := &nodev1.GetSchemaHistoryResponse{History: proto.CloneOf(h.Stored()), Format: state.GetActiveFormat(), Unresumed: metastate.LatestRestore(state).GetPaused()}
	for _, restore := range state.GetRestores() {
		res.ClusterIds = append(res.ClusterIds, restore.GetFormerClusterId())
	}
	res.ClusterIds = append(res.ClusterIds, state.GetClusterId())
	for _, p := range res.GetHistory().GetPrograms() {
		maps.DeleteFunc(p.GetKinds(), func(kind string, _ *nodev1.KindHistory) bool { return !id.MayKind(kind) })
	}
	return res, nil
}

// AcceptKinds implements AdminService. If the request names another node, the call is forwarded to that node.
func (a *admin) AcceptKinds(ctx context.Context, req *nodev1.AcceptKindsRequest) (*nodev1.AcceptKindsResponse, error) {
	if node := req.GetNode(); node != a.node.ID {
		if a.node.MetaState().GetNodes()[node] == nil {
			return nil, rpc.ToStatus(model.Errorf(model.Invalid, `there is no node %q: see "writ cluster nodes"`, rpc.ShortText(node, 64)))
		}
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.AcceptKinds)
	}
	// Drop the call's metadata, which may mark the call as already forwarded. Accept must be able to forward
	// its own request to the meta group's leader.
	res, err := a.node.Schemas.Accept(metadata.NewIncomingContext(ctx, nil), req)
	if _, isStatus := status.FromError(err); isStatus {
		return res, err
	}
	return nil, rpc.ToStatus(err)
}
