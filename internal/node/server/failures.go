package server

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
)

// Failures implements MonitorService.
func (s monitorService) Failures(ctx context.Context, req *nodev1.FailuresRequest) (*nodev1.FailuresResponse, error) {
	return s.node.askFailures(ctx, &nodev1.OwnFailuresRequest{ClusterId: s.node.ClusterID(), Request: req})
}

// OwnFailures implements MonitorService.
func (s monitorService) OwnFailures(_ context.Context, req *nodev1.OwnFailuresRequest) (*nodev1.FailuresResponse, error) {
	if err := s.node.checkCluster(req.GetClusterId()); err != nil {
		return nil, err
	}
	return s.node.ownFailures(req), nil
}

// askFailures sends a request to all nodes, and joins their answers.
func (s *Server) askFailures(ctx context.Context, req *nodev1.OwnFailuresRequest) (*nodev1.FailuresResponse, error) {
	parts, err := askNodes(ctx, s, func(ctx context.Context, name string) *nodev1.FailuresResponse {
		if name == s.ID {
			return s.ownFailures(req)
		}
		part, err := s.Peers.OwnFailures(ctx, name, req)
		if err != nil {
			return &nodev1.FailuresResponse{MissingNodes: []string{name}}
		}
		return part
	})
	all := &nodev1.FailuresResponse{}
	for _, part := range parts {
		proto.Merge(all, part)
	}
	all.Failures = observe.MergeFailures(all.GetFailures())
	slices.Sort(all.GetKinds())
	all.Kinds = slices.Compact(all.GetKinds())
	return all, err
}

func (s *Server) ownFailures(req *nodev1.OwnFailuresRequest) *nodev1.FailuresResponse {
	switch {
	case req.GetClear():
		s.Failures.Clear()
		return &nodev1.FailuresResponse{}
	case req.GetRequest().GetKindsOnly():
		return &nodev1.FailuresResponse{Kinds: s.Failures.Kinds()}
	}
	return &nodev1.FailuresResponse{Failures: s.Failures.List(req.GetRequest())}
}
