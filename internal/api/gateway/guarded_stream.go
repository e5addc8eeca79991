package gateway

import (
	"cmp"
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"writ/base/rpc"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
)

// guardedStream is a stream that fails to send and receive once its token has lost its permission, or its context has
// ended. A backup can replace the token.
type guardedStream struct {
	grpc.ServerStream
	ctx         *renewableContext
	credentials *auth.Credentials
	method      string
	id          atomic.Pointer[auth.Identity] // of the current token, as it was last checked
}

func newGuardedStream(ctx context.Context, stream grpc.ServerStream, credentials *auth.Credentials, id auth.Identity, method string) *guardedStream {
	s := &guardedStream{ServerStream: stream, ctx: &renewableContext{Context: ctx}, credentials: credentials, method: method}
	s.ctx.current.Store(&ctx)
	s.id.Store(&id)
	return s
}

func (s *guardedStream) Context() context.Context { return s.ctx }

// SendMsg checks the token before each message, because the context ends only shortly after its loss.
func (s *guardedStream) SendMsg(m any) error {
	var err error
	if !s.credentials.Current(*s.id.Load()) {
		_, err = s.authorize(s.ctx)
	}
	if err = cmp.Or(err, s.ctx.Err()); err != nil {
		return rpc.ToStatus(err)
	}
	return s.ServerStream.SendMsg(m)
}

func (s *guardedStream) RecvMsg(m any) error {
	if err := cmp.Or(s.ServerStream.RecvMsg(m), rpc.ToStatus(s.ctx.Err())); err != nil {
		return err
	}
	if req, _ := m.(*nodev1.CopyShardRequest); req.GetRenewedToken() != "" {
		s.renew(req.GetRenewedToken())
	}
	return nil
}

func (s *guardedStream) authorize(ctx context.Context) (auth.Identity, error) {
	id, err := s.credentials.Bearer(ctx)
	return id, cmp.Or(err, id.AllowMethod(s.method, nil))
}

// renew replaces the stream's token, if the new one could have opened the stream.
func (s *guardedStream) renew(token string) {
	md, _ := metadata.FromIncomingContext(s.ctx)
	md.Set("authorization", "Bearer "+token)
	renewed := metadata.NewIncomingContext(s.ctx.Context, md)
	if id, err := s.authorize(renewed); err == nil {
		s.ctx.current.Store(&renewed)
		s.id.Store(&id)
	}
}

// renewableContext is a context whose gRPC metadata can be replaced, so that all who hold it see the current token.
type renewableContext struct {
	context.Context                                 //nolint:containedctx // that of the stream
	current         atomic.Pointer[context.Context] // that context, or a child with other metadata
}

func (c *renewableContext) Value(key any) any { return (*c.current.Load()).Value(key) }
