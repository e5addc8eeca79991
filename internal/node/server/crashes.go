package server

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// crashMeta implements crashlooc.Meta.
type crashMeta struct{ node *Server }

// State implements crashlooc.Meta.
func (m crashMeta) State() *nodev1.MetaState { return m.node.MetaState() }

// Note implements crashlooc.Meta.
func (m crashMeta) Note(ctx context.Context, req *nodev1.NoteCrashesRequest) error {
	n := m.node
	if n.Parts() == nil {
		return n.ErrNotFormed()
	}
	req.ClusterId = n.ClusterID()
	res, err := ask(ctx, n, n.member.Meta.Leader(), req, control.NoteCrashes, n.Peers.NoteCrashes)
	if err != nil {
		return err
	}
	return n.member.awaitVersion(ctx, res.GetVersion())
}

// NoteCrashes implements gateway.Control.
func (c control) NoteCrashes(ctx context.Context, req *nodev1.NoteCrashesRequest) (*nodev1.NoteCrashesResponse, error) {
	err := c.Meta.Update(ctx, func(s *nodev1.MetaState) error {
		c.node.Journal.Apply(s, req)
		return nil
	})
	return &nodev1.NoteCrashesResponse{Version: c.Meta.State().GetVersion()}, err
}

// ListCrashes implements AdminService.
func (a *admin) ListCrashes(context.Context, *nodev1.ListCrashesRequest) (*nodev1.ListCrashesResponse, error) {
	return &nodev1.ListCrashesResponse{Node: a.node.ID, Crashes: a.node.Journal.List()}, nil
}

// ForgetCrashes implements AdminService.
func (a *admin) ForgetCrashes(ctx context.Context, req *nodev1.ForgetCrashesRequest) (*nodev1.ForgetCrashesResponse, error) {
	forgotten, err := a.node.Journal.Forget(ctx, req.GetWhat())
	if err != nil {
		return nil, err
	}
	return &nodev1.ForgetCrashesResponse{Node: a.node.ID, Forgotten: uint32(forgotten)}, nil
}
