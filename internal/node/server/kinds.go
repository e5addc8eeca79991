package server

import (
	"context"
	"maps"

	"google.golang.org/protobuf/proto"

	"writ/base/metastate"
	"writ/internal/services/schemaguard"
	nodev1 "writ/proto/writ/node/v1"
)

// RecordKinds stores schemas in the meta state, and waits until this node has applied them.
func (s *Server) RecordKinds(ctx context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
	res, err := ask(ctx, s, s.member.Meta.Leader(), req, control.recordKinds, s.Peers.RecordKinds)
	if err != nil {
		return nil, err
	}
	return res, s.member.awaitVersion(ctx, res.GetVersion())
}

// RecordKinds implements AdminService.
func (a *admin) RecordKinds(ctx context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
	return a.recordKinds(ctx, req)
}

func (m *member) recordKinds(ctx context.Context, req *nodev1.RecordKindsRequest) (*nodev1.RecordKindsResponse, error) {
	err := m.Meta.Update(ctx, func(state *nodev1.MetaState) error { return schemaguard.Apply(state, req) })
	return &nodev1.RecordKindsResponse{Version: m.Meta.State().GetVersion()}, err
}

// GetSchemaHistory implements AdminService. It leaves out the kinds that the caller's token does not cover.
func (a *admin) GetSchemaHistory(ctx context.Context, req *nodev1.GetSchemaHistoryRequest) (*nodev1.GetSchemaHistoryResponse, error) {
	id, err := a.node.Keys.Credentials.Authenticate(ctx)
	if err == nil && req.GetCurrent() {
		err = a.node.catchUp()
	}
	if err != nil {
		return nil, err
	}
	h, err := a.node.Schemas.History()
	if err != nil {
		return nil, err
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

// AcceptKinds implements AdminService.
func (a *admin) AcceptKinds(ctx context.Context, req *nodev1.AcceptKindsRequest) (*nodev1.AcceptKindsResponse, error) {
	return a.node.Schemas.Accept(ctx, req)
}
