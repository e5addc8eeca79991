package server

import (
	"context"

	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// crashMeta implements crashloop.Meta.
type crashMeta struct{ node *Server }

// State implements crashloop.Meta.
func (m crashMeta) State() *nodev1.MetaState { return m.node.MetaState() }

// Note implements crashloop.Meta.
func (m crashMeta) Note(ctx context.Context, req *nodev1.NoteCrashesRequest) error {
	n, p := m.node, m.node.Parts()
	if p == nil {
		return n.ErrNotFormed()
	}
	req.ClusterId = n.ClusterID()
	res, err := ask(ctx, n, p.Meta.Leader(), req, control.NoteCrashes, n.Peers.NoteCrashes)
	if err != nil {
		return err
	}
	return awaitVersion(ctx, p, res.GetVersion())
}

// NoteCrashes implements gateway.Control.
func (c control) NoteCrashes(ctx context.Context, req *nodev1.NoteCrashesRequest) (*nodev1.NoteCrashesResponse, error) {
	p := c.node.Parts()
	if p == nil {
		return nil, c.node.ErrNotFormed()
	}
	err := p.Meta.Update(ctx, func(s *nodev1.MetaState) error {
		c.node.Journal.Apply(s, req)
		return nil
	})
	return &nodev1.NoteCrashesResponse{Version: p.Meta.State().GetVersion()}, err
}

// ListCrashes implements AdminService.
func (a *admin) ListCrashes(ctx context.Context, req *nodev1.ListCrashesRequest) (*nodev1.ListCrashesResponse, error) {
	if node := req.GetNode(); node != "" && node != a.node.ID {
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.ListCrashes)
	}
	return &nodev1.ListCrashesResponse{Node: a.node.ID, Crashes: a.node.Journal.List()}, nil
}

// ForgetCrashes implements AdminService.
func (a *admin) ForgetCrashes(ctx context.Context, req *nodev1.ForgetCrashesRequest) (*nodev1.ForgetCrashesResponse, error) {
	if node := req.GetNode(); node != "" && node != a.node.ID {
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.ForgetCrashes)
	}
	forgotten, err := a.node.Journal.Forget(ctx, req.GetWhat())
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return &nodev1.ForgetCrashesResponse{Node: a.node.ID, Forgotten: uint32(forgotten)}, nil
}
