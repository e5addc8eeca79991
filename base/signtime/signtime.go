// Package signtime tells connectors the time for their signatures, which the receiver checks against its own
// clock. The time travels in a call's context, because the interface of connectors is public.
package signtime

import (
	"context"
	"time"
)

type key struct{}

// With returns a context in which [Now] reads the given clock, which may be nil.
func With(ctx context.Context, clock func() time.Time) context.Context {
	return context.WithValue(ctx, key{}, clock)
}

// Now returns the time of the context's clock, or the machine's time outside a node.
func Now(ctx context.Context) time.Time {
	if clock, _ := ctx.Value(key{}).(func() time.Time); clock != nil {
		return clock()
	}
	return time.Now()
}
