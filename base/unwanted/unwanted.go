// Package unwanted carries the notice that nobody wants the result of a call. Unlike the end of a context, it
// interrupts nothing: the callee decides whether to stop.
package unwanted

import "context"

type key struct{}

// With returns a context whose call is unwanted once notice is closed.
func With(ctx context.Context, notice <-chan struct{}) context.Context {
	return context.WithValue(ctx, key{}, notice)
}

// Notice returns the channel that was given to [With], or nil.
func Notice(ctx context.Context) <-chan struct{} {
	notice, _ := ctx.Value(key{}).(<-chan struct{})
	return notice
}
