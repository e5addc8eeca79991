package adminclient

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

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

// dryRunOf returns a copy of a request that asks only what the change would do, or nil if the request has no such form.
// Most requests have a field for that. The others say it in their own ways, which nodes of earlier releases expect.
func dryRunOf(req proto.Message) proto.Message {
	dry := proto.Clone(req)
	switch dry := dry.(type) {
	case *nodev1.StartJobRequest:
		proto.Merge(dry, &nodev1.StartJobRequest{Spec: &nodev1.JobSpec{DryRun: true}})
	case *nodev1.AcceptKindsRequest:
		dry.Changes = nil
	case *nodev1.RepairEntityRequest:
		dry.IfVersion = nil
	case *sourcev1.SeekRequest:
		dry.Confirmed = false
	default:
		field := dry.ProtoReflect().Descriptor().Fields().ByName("dry_run")
		if field == nil {
			return nil
		}
		dry.ProtoReflect().Set(field, protoreflect.ValueOfBool(true))
	}
	return dry
}

func isDryRun(req any) bool {
	m, ok := req.(proto.Message)
	return ok && proto.Equal(m, dryRunOf(m))
}

// PlanRequest plans an operation that is one request, which the node can preview:
//
//	PlanRequest(admin.RepairEntity, req).Run(ctx, dryRun)
func PlanRequest[Req proto.Message, Res any](send func(context.Context, Req, ...grpc.CallOption) (Res, error), req Req) Operation[Res] {
	return func(ctx context.Context, dryRun bool) (Res, error) {
		if dryRun {
			return send(ctx, dryRunOf(req).(Req))
		}
		return send(ctx, req)
	}
}
