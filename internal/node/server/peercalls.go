package server

import (
	"context"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// ask sends req to the named node. It calls "here" if that is the local node, and otherwise "there", which
// makes the RPC. A caller that wants to reach a leader but knows of none passes an empty node name, and gets
// a retryable error.
//
// Every call that a node makes on its own behalf must take this path, to a method for nodes. A node has no token, and
// its caller's token may lack the permission of any other admin method.
func ask[Req, Resp any](ctx context.Context, n *Server, node string, req *Req,
	here func(control, context.Context, *Req) (*Resp, error), there func(context.Context, string, *Req) (*Resp, error),
) (*Resp, error) {
	switch node {
	case "":
		return nil, model.Errorf(model.NotExecuted, "there is no leader just now: see \"writ cluster status\"")
	case n.ID:
		return here(control{n.member}, ctx, req)
	}
	return there(ctx, node, req)
}

// askLeader is like ask, but sends req to the leader of a shard. If the shard has split, it updates the
// routing table and returns [model.ErrSealed].
func askLeader[Req, Resp any](ctx context.Context, n *Server, shard uint32, req *Req,
	here func(control, context.Context, *Req) (*Resp, error), there func(context.Context, string, *Req) (*Resp, error),
) (*Resp, error) {
	if n.Table.Sealed(shard) {
		return nil, model.ErrSealed(shard)
	}
	leader, _ := n.Table.Leader(shard)
	res, err := ask(ctx, n, leader, req, here, there)
	return res, n.noteSeal(shard, err)
}

// control implements gateway.Control, which answers the calls of other nodes.
type control struct{ *member }

// Promise implements gateway.Control.
func (c control) Promise(ctx context.Context, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	return c.node.Formation.Promise(ctx, req)
}

// Register implements gateway.Control.
func (c control) Register(ctx context.Context, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error) {
	return c.Controller.Register(ctx, req)
}

// Report implements gateway.Control.
func (c control) Report(_ context.Context, req *nodev1.ReportRequest) (*nodev1.ReportResponse, error) {
	report := c.Parts.Report()
	report.Apps = c.node.ownApps()
	report.StaleSeeds = req.GetWithoutNode() != "" && c.node.StaleSeeds(req.GetWithoutNode()) != ""
	if req.GetWorkers() {
		report.Apps.Connections = c.node.ownWorkers()
	}
	return report, nil
}

// Guarantee implements gateway.Control.
func (c control) Guarantee(context.Context, *nodev1.GuaranteeRequest) (*nodev1.GuaranteeResponse, error) {
	return &nodev1.GuaranteeResponse{Guarantee: c.node.Guarantee()}, nil
}

// LookupLanes implements gateway.Control.
func (c control) LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	store, err := c.ledStore(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	return c.node.Auditor.Ends(ctx, store, req)
}

// ReplicaStatus describes this node's replica of a shard. If the request names an audit, ReplicaStatus first
// waits until the replica has applied that audit's checkpoint, the log record at which replicas are compared.
// It then also returns the hash of the replica's state at that record.
func (c control) ReplicaStatus(ctx context.Context, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error) {
	if req.CaughtUpThrough != nil {
		waiting, err := c.shardWaitsFor(ctx, req.GetShard(), req.GetCaughtUpThrough())
		return &nodev1.ReplicaStatusResponse{Node: c.node.ID, WaitingFor: waiting}, err
	}
	r := c.Host.Replica(req.GetShard())
	if r == nil {
		return nil, model.Errorf(model.NotExecuted, "node %s holds no replica of shard %d", c.node.ID, req.GetShard())
	}
	st := r.Status()
	res := &nodev1.ReplicaStatusResponse{
		Node: c.node.ID, ReplicaGeneration: st.Generation, AppliedIndex: st.AppliedIndex, CommitIndex: st.CommitIndex,
		LastLogIndex: st.LastLogIndex, Term: st.Term, Leader: st.Leader, State: string(st.State), Reason: st.Reason,
	}
	if req.GetAudit() == "" {
		return res, nil
	}
	store := r.Store()
	if store == nil {
		return nil, model.Errorf(model.NotExecuted, "the replica of shard %d on node %s is %s: %s", req.GetShard(), c.node.ID, st.State, st.Reason)
	}
	var err error
	res.CheckpointIndex, res.Hash, err = store.WaitCheckpoint(ctx, req.GetAudit())
	return res, err
}

// reporter asks other nodes about their replicas.
type reporter struct{ node *Server }

// Shards implements cluster.Reporter.
func (r reporter) Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error) {
	res, err := r.Report(ctx, node)
	return res.GetShards(), err
}

// Report implements cluster.NodeReporter.
func (r reporter) Report(ctx context.Context, node string) (*nodev1.ReportResponse, error) {
	return ask(ctx, r.node, node, &nodev1.ReportRequest{ClusterId: r.node.ClusterID()}, control.Report, r.node.Peers.Report)
}
