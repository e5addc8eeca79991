package rpc

import (
	"context"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"
)

// RecordSent returns the dial option that a connection needs for [WithSent] to work.
func RecordSent() grpc.DialOption { return grpc.WithStatsHandler(sentRecorder{}) }

type sentRecorder struct{}

type sentKey struct{}

// WithSent returns a context for one call on a connection with [RecordSent], and a flag that becomes true
// when gRPC passes the request message to the connection. If the call fails and the flag is false, the call
// was not executed, because headers alone execute nothing. If the flag is true, its outcome is unknown.
func WithSent(ctx context.Context) (context.Context, *atomic.Bool) {
	sent := new(atomic.Bool)
	return context.WithValue(ctx, sentKey{}, sent), sent
}

// HandleRPC implements stats.Handler.
func (sentRecorder) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if _, payload := s.(*stats.OutPayload); payload {
		if sent, ok := ctx.Value(sentKey{}).(*atomic.Bool); ok {
			sent.Store(true)
		}
	}
}

// TagRPC implements stats.Handler.
func (sentRecorder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// TagConn implements stats.Handler.
func (sentRecorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn implements stats.Handler.
func (sentRecorder) HandleConn(context.Context, stats.ConnStats) {}
