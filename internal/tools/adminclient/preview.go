package adminclient

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"writ/base/rpc"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// GuardPreviews returns a connection that refuses changes during a preview, as those of a [Cluster] do.
func GuardPreviews(conn grpc.ClientConnInterface) grpc.ClientConnInterface { return previewGuard{conn} }

type previewGuard struct{ conn grpc.ClientConnInterface }

func (g previewGuard) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := checkPreview(ctx, method, req); err != nil {
		return err
	}
	return g.conn.Invoke(ctx, method, req, reply, opts...)
}

func (g previewGuard) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := checkPreview(ctx, method, nil); err != nil {
		return nil, err
	}
	return g.conn.NewStream(ctx, desc, method, opts...)
}

// checkPreview refuses a call during a preview, unless it is known to change nothing. The request is nil for a stream.
func checkPreview(ctx context.Context, method string, req any) error {
	if !rpc.IsPreview(ctx) || onlyReads(method) || isDryRun(req) {
		return nil
	}
	return fmt.Errorf("%s: %w", method, rpc.ErrChangeInPreview)
}

func onlyReads(method string) bool {
	permission, listed := auth.PermissionOf(method)
	return listed && slices.Contains([]auth.Permission{auth.Anybody, auth.Read, auth.View, auth.Audit}, permission)
}

// isDryRun reports whether a request asks only what a change would do.
func isDryRun(req any) bool {
	switch req := req.(type) {
	case *nodev1.ChangeDefinitionsRequest:
		asks := !req.GetConfirmed() && len(req.GetSet())+len(req.GetPause())+len(req.GetResume()) == 0
		return req.GetDryRun() || asks
	case *nodev1.StartJobRequest:
		return req.GetSpec().GetDryRun()
	case *nodev1.AcceptKindsRequest, *nodev1.RepairEntityRequest:
		return !changes(req)
	case *sourcev1.SeekRequest:
		return !req.GetConfirmed()
	case interface{ GetDryRun() bool }:
		return req.GetDryRun()
	}
	return false
}
