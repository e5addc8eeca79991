package server

import (
	"context"

	"writ/internal/api/gateway"
	sourcev1 "writ/proto/writ/source/v1"
)

type sourceService struct {
	sourcev1.UnimplementedSourceServiceServer
	node *Server
}

// Status implements SourceService.
func (s *sourceService) Status(ctx context.Context, req *sourcev1.StatusRequest) (*sourcev1.StatusResponse, error) {
	res, err := s.node.Sources.Status(ctx, req)
	return res, gateway.ToStatus(err)
}
