package server

import (
	"context"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/internal/services/verify"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// verifyCluster implements verify.Cluster, through which the auditor reaches other shards and replicas.
type verifyCluster struct{ reporter }

func (a verifyCluster) Map() sharding.Map { return a.node.Table.Map() }

func (a verifyCluster) Meta() *nodev1.MetaState { return a.node.MetaState() }

func (a verifyCluster) ReplicaStatus(ctx context.Context, node string, req *nodev1.ReplicaStatusRequest) (*nodev1.ReplicaStatusResponse, error) {
	req.ClusterId = a.node.ClusterID()
	return ask(ctx, a.node, node, req, control.ReplicaStatus, a.node.Peers.ReplicaStatus)
}

func (a verifyCluster) LookupLanes(ctx context.Context, req *nodev1.LookupLanesRequest) (*nodev1.LookupLanesResponse, error) {
	req.ClusterId = a.node.ClusterID()
	return askLeader(ctx, a.node, req.GetShard(), req, control.LookupLanes, a.node.Peers.LookupLanes)
}

// AuditShard implements AdminService.
func (a *admin) AuditShard(ctx context.Context, req *nodev1.AuditShardRequest) (*nodev1.AuditShardResponse, error) {
	led, err := a.led(req.GetShard())
	if err != nil {
		return nil, err
	}
	res, err := a.node.Auditor.AuditNow(ctx, led.Replica, led.leadership, req)
	if a.node.Table.Sealed(req.GetShard()) { // it split during the audit, so the caller must audit its children
		return nil, model.ErrSealed(req.GetShard())
	}
	return res, err
}

// CountEvents implements AdminService.
func (a *admin) CountEvents(ctx context.Context, _ *nodev1.CountEventsRequest) (*nodev1.CountEventsResponse, error) {
	if err := a.node.checkShardsKnown(); err != nil {
		return nil, err
	}
	return a.node.Auditor.CountEvents(ctx)
}

// AuditLanes implements AdminService.
func (a *admin) AuditLanes(req *nodev1.AuditLanesRequest, stream grpc.ServerStreamingServer[nodev1.AuditLane]) error {
	store, err := a.ledStore(stream.Context(), req.GetShard())
	if err != nil {
		return err
	}
	return verify.EachEnd(store, req.GetAsDestination(), stream.Send)
}

// AuditFindings implements AdminService. It returns the background auditor's latest results.
func (a *admin) AuditFindings(ctx context.Context, req *nodev1.AuditFindingsRequest) (*nodev1.AuditFindingsResponse, error) {
	led, err := a.led(req.GetShard())
	if err != nil {
		return nil, err
	}
	if err := a.node.Auditor.AuditOnce(ctx, led.Replica, led.leadership); err != nil {
		return nil, err
	}
	res := &nodev1.AuditFindingsResponse{Shard: req.GetShard(), Node: a.node.ID}
	for _, v := range a.node.Auditor.Views() {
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

func (a verifyCluster) Alive(node string) bool { return a.node.Alive(node) }

func (a verifyCluster) Replicas() []*replica.Replica { return a.node.Replicas() }
