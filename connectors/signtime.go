package connectors

import (
	"context"
	"time"
)

// This file tells connectors the time for their signatures, which the receiver checks against its own clock. The time
// travels in a call's context, because the interface of connectors is public.

type key struct{}

// WithSigningTime returns a context in which [SigningTime] reads the given clock, which may be nil.
func WithSigningTime(ctx context.Context, clock func() time.Time) context.Context {
	return context.WithValue(ctx, key{}, clock)
}

// SigningTime returns the time of the context's clock, or the machine's time outside a node.
func SigningTime(ctx context.Context) time.Time {
	if clock, _ := ctx.Value(key{}).(func() time.Time); clock != nil {
		return clock()
	}
	return time.Now()
}
