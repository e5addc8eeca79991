// Package advice lets a check that passes give warnings to the operator who asked for it.
package advice

import "context"

type listenerKey struct{}

// WithListener returns a context for a check whose warnings are wanted.
func WithListener(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, listenerKey{}, warn)
}

// Listener returns the function given to [WithListener], or nil, as in a background check.
func Listener(ctx context.Context) func(string) {
	warn, _ := ctx.Value(listenerKey{}).(func(string))
	return warn
}
