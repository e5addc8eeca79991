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

// Observer is called for each response. The argument "method" is always the name of a registered method,
// never text from a caller. A call on a client's stream is reported as one of Submit or Read, so that metrics
// do not depend on how a client sends it. The stream itself is reported when it ends, with a negative
// duration, because its lifetime is not a latency.
type Observer func(method string, code codes.Code, took time.Duration)

// options returns the interceptors that call the observer. They must precede the interceptors that check
// permissions (see guard), so that refused calls are observed too.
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

// codeSent returns the status code that gRPC sends for a handler's error.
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

func (c readCalls) answered(answer proto.Message, began time.Time) {
	if res, ok := answer.(*writv1.ReadStreamResponse); ok && c.service.observe != nil {
		c.service.observe(writv1.EntityService_Read_FullMethodName, codes.Code(res.GetError().GetCode()), time.Since(began))
	}
}

// answered does nothing. The [Observer] is not called, because a forwarded command is counted by the node
// that received it from the client.
func (forwardService) answered(proto.Message, time.Time) {}
