package gateway

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/rpc"
)

// clientMethods is the prefix of the methods that clients call.
const clientMethods = "/writ.v1."

// epochFence keeps clients from using an old cluster after they have used the cluster that was restored from
// it. Its interceptors send clients this cluster's epoch, a number that each restore increases, and refuse a
// call whose header shows a later epoch. They do not remember the epochs that clients send, so that one
// client cannot take a node out of service.
type epochFence struct {
	position func() metastate.Position
	resumed  func() bool
}

func (f epochFence) options() []grpc.ServerOption {
	if f.position == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(f.unary), grpc.ChainStreamInterceptor(f.stream)}
}

func (f epochFence) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := f.check(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	resp, err := handler(ctx, req)
	// gRPC does not retry a call that has received a header, so send none with a code that clients retry.
	if code := status.Code(err); code != codes.Unavailable && code != codes.ResourceExhausted {
		f.announce(ctx, info.FullMethod)
	}
	return resp, err
}

func (f epochFence) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := f.check(stream.Context(), info.FullMethod); err != nil {
		return err
	}
	f.announce(stream.Context(), info.FullMethod)
	return handler(srv, stream)
}

func (f epochFence) check(ctx context.Context, method string) error {
	if !strings.HasPrefix(method, clientMethods) {
		return nil
	}
	for _, text := range metadata.ValueFromIncomingContext(ctx, metastate.EpochHeader) {
		if seen := metastate.ParsePosition(text); seen.Replaces(f.position()) {
			return rpc.ToStatus(model.Errorf(model.NotExecuted, "this node's cluster was replaced by a restored one (epoch %d) that has already answered this client: stop the node, or restart the client if that restore was abandoned", seen.Epoch))
		}
	}
	return nil
}

func (f epochFence) announce(ctx context.Context, method string) {
	if own := f.position(); own.Epoch > 0 && (f.resumed == nil || f.resumed()) && strings.HasPrefix(method, clientMethods) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(metastate.EpochHeader, own.String())) // fails only if the call has ended
	}
}
