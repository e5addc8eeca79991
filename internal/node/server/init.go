package server

import (
	"context"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// Init implements AdminService. A node without a cluster forwards the call to the first of the initial nodes.
func (a *admin) Init(ctx context.Context, req *nodev1.InitRequest) (*nodev1.InitResponse, error) {
	select {
	case <-a.node.Gossip.Settled(): // until then, the node could overlook a cluster
	case <-ctx.Done():
		return nil, rpc.ToStatus(model.Errorf(model.NotExecuted, "node %s is still looking for the other nodes", a.node.ID))
	}
	founder := a.node.Formation.Founder()
	switch {
	case founder == a.node.ID:
		res, err := a.node.Formation.Init(ctx, req.GetDryRun())
		return res, rpc.ToStatus(err)
	case !a.node.Alive(founder):
		return nil, rpc.ToStatus(model.Errorf(model.NotExecuted, "every initial node must answer and be empty: waiting for %s (not seen in gossip)", founder))
	}
	return forwardToNode(ctx, a, founder, req, nodev1.AdminServiceClient.Init)
}
