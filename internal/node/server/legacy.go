package server

import (
	"context"

	"google.golang.org/grpc/metadata"

	"writ/internal/base/grpcerr"
	nodev1 "writ/proto/writ/node/v1"
)

// This file makes a node's own calls to a node of version 0.11.0, which lacks the methods for them. They go to the
// admin service instead, so a node with tokens answers them only if the caller's token, if any, allows them.

// asFirstHop returns the context for a call of this node's own, which may be forwarded even if the caller's was.
func asFirstHop(ctx context.Context) context.Context {
	header, _ := metadata.FromIncomingContext(ctx)
	header.Delete(hopHeader)
	return metadata.NewIncomingContext(ctx, header)
}

func (s *Server) legacyRedeliver(ctx context.Context, name *nodev1.LaneName, sequence uint64) (ended bool) {
	a := &admin{node: s}
	shown, err := a.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: name, Limit: 1})
	if err != nil {
		return isNoLane(grpcerr.FromStatus(ctx, err, true))
	}
	lane := shown.GetLane().GetLane()
	if awaitsRedelivery(lane, sequence) {
		_, _ = a.ChangeLane(ctx, &nodev1.ChangeLaneRequest{Lane: name, Verb: nodev1.ChangeLaneRequest_REPLAY}) // the sink asks again
	}
	return lane.GetConfirmed() >= sequence
}

// legacyRaiseFormat audits a shard, only because an audit writes a log entry.
func (a *admin) legacyRaiseFormat(ctx context.Context, shard uint32) error {
	_, err := a.AuditShard(asFirstHop(ctx), &nodev1.AuditShardRequest{Shard: shard})
	return err
}

func (a *admin) legacyShardSagas(ctx context.Context, filter *nodev1.ListSagasRequest) (*nodev1.ListSagasResponse, error) {
	return a.ListSagas(asFirstHop(ctx), filter)
}

func (s *Server) legacySourceBacklog(ctx context.Context, reader, name string) *uint64 {
	req := &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SOURCE, Name: name, Node: reader}
	res, err := (&admin{node: s}).ListDefinitions(ctx, req)
	if err != nil || len(res.GetDefinitions()) == 0 {
		return nil
	}
	return res.GetDefinitions()[0].RemainingRecords
}
