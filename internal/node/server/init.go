package server

import (
	"context"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// Init implements AdminService. A node without a cluster forwards the call to the first of the initial nodes.
func (a *admin) Init(ctx context.Context, req *nodev1.InitRequest) (*nodev1.InitResponse, error) {
	select {
	case <-a.node.Gossip.Settled(): // until then, the node could overlook a cluster
	case <-ctx.Done():
		return nil, model.Errorf(model.NotExecuted, "node %s is still looking for the other nodes", a.node.ID)
	}
	founder := a.node.Formation.Founder()
	switch {
	case founder == a.node.ID:
		return a.node.Formation.Init(ctx, req.GetDryRun())
	case !a.node.Alive(founder):
		return nil, model.Errorf(model.NotExecuted, "every initial node must answer and be empty: waiting for %s (not seen in gossip)", founder)
	}
	res := &nodev1.InitResponse{}
	return res, a.node.forward(ctx, founder, "the cluster", call{there: invoke(nodev1.AdminService_Init_FullMethodName, req, res)})
}
