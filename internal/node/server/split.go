package server

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// Split implements AdminService.
func (a *admin) Split(ctx context.Context, req *nodev1.SplitRequest) (*nodev1.SplitResponse, error) {
	return a.Controller.Split(ctx, req)
}
