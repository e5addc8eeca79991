package gateway

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

// Observer is told of each answer. The method is a registered one, never a caller's text.
// A command on a client's stream counts as a call of Submit, so that figures do not depend
// on how a client sends. A stream itself counts when it ends, with a negative time: how
// long it was open is no latency.
type Observer func(method string, code codes.Code, took time.Duration)

// options must come before the guard's, or its refusals are not seen.
func (o Observer) options() []grpc.ServerOption {
	if o == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(o.unary), grpc.ChainStreamInterceptor(o.stream)}
}

func (o Observer) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	began := time.Now()
	resp, err := handler(ctx, req)
	o(info.FullMethod, codeSent(err), time.Since(began))
	return resp, err
}

func (o Observer) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	err := handler(srv, stream)
	o(info.FullMethod, codeSent(err), -1)
	return err
}

// codeSent is the code that gRPC makes of a handler's error.
func codeSent(err error) codes.Code {
	if st, ok := status.FromError(err); ok {
		return st.Code()
	}
	return status.FromContextError(err).Code()
}

func (c submitCalls) answered(answer proto.Message, began time.Time) {
	if res, ok := answer.(*writv1.SubmitResponse); ok && c.service.observe != nil {
		c.service.observe(writv1.EntityService_Submit_FullMethodName, codes.Code(res.GetRejection().GetCode()), time.Since(began))
	}
}

// A command that is passed on is counted by the node that its client called.
func (forwardService) answered(proto.Message, time.Time) {}
