package node

import (
	"context"
	"time"

	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
)

// crashMeta is the meta group as package crashes sees it.
type crashMeta struct{ node *Node }

// State implements crashes.Meta.
func (m crashMeta) State() *nodev1.MetaState {
	if p := m.node.parts(); p != nil {
		return p.meta.State()
	}
	return nil
}

// Note implements crashes.Meta.
func (m crashMeta) Note(ctx context.Context, req *nodev1.NoteCrashesRequest) error {
	n, p := m.node, m.node.parts()
	if p == nil {
		return n.errNotFormed()
	}
	req.ClusterId = n.clusterID()
	res, err := ask(ctx, n, p.meta.Leader(), req, control.NoteCrashes, n.peers.NoteCrashes)
	for err == nil && p.meta.State().GetVersion() < res.GetVersion() {
		<-time.After(spreadPoll)
		err = ctx.Err()
	}
	return err
}

// NoteCrashes implements gateway.Control.
func (c control) NoteCrashes(ctx context.Context, req *nodev1.NoteCrashesRequest) (*nodev1.NoteCrashesResponse, error) {
	p := c.node.parts()
	if p == nil {
		return nil, c.node.errNotFormed()
	}
	err := p.meta.Update(ctx, func(s *nodev1.MetaState) error {
		c.node.journal.Apply(s, req)
		return nil
	})
	return &nodev1.NoteCrashesResponse{Version: p.meta.State().GetVersion()}, err
}

// ListCrashes implements AdminService.
func (a *admin) ListCrashes(ctx context.Context, req *nodev1.ListCrashesRequest) (*nodev1.ListCrashesResponse, error) {
	if node := req.GetNode(); node != "" && node != a.node.cfg.ID {
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.ListCrashes)
	}
	return &nodev1.ListCrashesResponse{Node: a.node.cfg.ID, Crashes: a.node.journal.List()}, nil
}

// ForgetCrashes implements AdminService.
func (a *admin) ForgetCrashes(ctx context.Context, req *nodev1.ForgetCrashesRequest) (*nodev1.ForgetCrashesResponse, error) {
	if node := req.GetNode(); node != "" && node != a.node.cfg.ID {
		return forwardToNode(ctx, a, node, req, nodev1.AdminServiceClient.ForgetCrashes)
	}
	forgotten, err := a.node.journal.Forget(ctx, req.GetWhat())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	return &nodev1.ForgetCrashesResponse{Node: a.node.cfg.ID, Forgotten: uint32(forgotten)}, nil
}
