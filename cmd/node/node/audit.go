package node

import (
	"context"

	"google.golang.org/grpc"

	"writ/actors/entity"
	"writ/internal/api/gateway"
	"writ/internal/verify"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// audited is the cluster as the auditor sees it: an audit.Cluster.
type audited struct{ reporter }

func (a audited) Alive(node string) bool { return a.node.alive(node) }

func (a audited) Locate(ref entity.Ref) uint32 { return sharding.Locate(a.node.table.Shards(), ref) }

func (a audited) Replicas() []*replica.Replica {
	if p := a.node.parts(); p != nil {
		return p.host.Replicas()
	}
	return nil
}

func (a audited) ReplicaStatus(ctx context.Context, node string, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error) {
	req.ClusterId = a.node.clusterID()
	return ask(ctx, a.node, node, req, control.ReplicaStatus, a.node.peers.ReplicaStatus)
}

func (a audited) LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	req.ClusterId = a.node.clusterID()
	leader, _ := a.node.table.Leader(req.GetShard())
	return ask(ctx, a.node, leader, req, control.LookupLanes, a.node.peers.LookupLanes)
}

// AuditShard implements AdminService.
func (a *admin) AuditShard(ctx context.Context, req *nodev1.AuditShardRequest) (*nodev1.AuditShardResponse, error) {
	p, leadership, err := a.leading(req.GetShard())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.AuditShard)
	}
	r := p.host.Replica(req.GetShard())
	if r == nil {
		return nil, gateway.ToStatus(p.errGone(req.GetShard()))
	}
	res, err := a.node.auditor.Order(ctx, r, leadership, req.GetLanes())
	return res, gateway.ToStatus(err)
}

// AuditLanes implements AdminService.
func (a *admin) AuditLanes(req *nodev1.AuditLanesRequest, stream grpc.ServerStreamingServer[nodev1.AuditLane]) error {
	store, err := a.storeIfLeading(stream.Context(), req.GetShard())
	if err != nil {
		return gateway.ToStatus(err)
	}
	if store == nil {
		return forwardStream(a, stream, req.GetShard(), req, nodev1.AdminServiceClient.AuditLanes)
	}
	return gateway.ToStatus(verify.EachEnd(store, req.GetAsDestination(), stream.Send))
}

// AuditFindings implements AdminService: what the background auditor knows.
func (a *admin) AuditFindings(ctx context.Context, req *nodev1.AuditFindingsRequest) (*nodev1.AuditFindingsResponse, error) {
	_, leadership, err := a.leading(req.GetShard())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.AuditFindings)
	}
	res := &nodev1.AuditFindingsResponse{Shard: req.GetShard(), Node: a.node.cfg.ID}
	for _, v := range a.node.auditor.Views() {
		if v.Shard != req.GetShard() {
			continue
		}
		res.Index, res.Effects, res.Keys, res.LanesChecked = v.Index, v.Effects, v.Keys, v.LanesChecked
		if !v.Finished.IsZero() {
			res.FinishedAt = v.Finished.UnixNano()
		}
		for _, kind := range verify.Classes() {
			res.Findings = append(res.Findings, v.Findings[kind]...)
		}
	}
	return res, nil
}
