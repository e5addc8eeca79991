package workerproto

import "context"

// This file carries the notice that nobody wants the result of a call. Unlike the end of a context, it interrupts
// nothing: the callee decides whether to stop.

type unwantedKey struct{}

// WithUnwanted returns a context whose call is unwanted once notice is closed.
func WithUnwanted(ctx context.Context, notice <-chan struct{}) context.Context {
	return context.WithValue(ctx, unwantedKey{}, notice)
}

// UnwantedNotice returns the channel that was given to [WithUnwanted], or nil.
func UnwantedNotice(ctx context.Context) <-chan struct{} {
	notice, _ := ctx.Value(unwantedKey{}).(<-chan struct{})
	return notice
}
