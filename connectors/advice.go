package connectors

import "context"

// This file lets a check that passes give warnings to the operator who asked for it.

type listenerKey struct{}

// WithAdviceListener returns a context for a check whose warnings are wanted.
func WithAdviceListener(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, listenerKey{}, warn)
}

// AdviceListener returns the function given to [WithAdviceListener], or nil, as in a background check.
func AdviceListener(ctx context.Context) func(string) {
	warn, _ := ctx.Value(listenerKey{}).(func(string))
	return warn
}
