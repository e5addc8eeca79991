package fair

import (
	"context"
	"math"
	"time"
)

// Work describes an item that waits in a queue, or wants to.
type Work struct {
	// Owner is the tenant and kind. It is the zero value in a queue that does not give its owners turns.
	Owner Owner
	// Deadline is zero if the caller has set none.
	Deadline  time.Time
	Seniority Seniority
}

// Seniority is the time since a call's first attempt, or [Begun]. It is 0 for a new call.
type Seniority time.Duration

// Begun is the seniority of a call that may have been executed. Its retry probably needs only the outcome.
const Begun Seniority = math.MaxInt64

type seniorityKey struct{}

// WithSeniority returns the context for a call that is a retry.
func WithSeniority(ctx context.Context, s Seniority) context.Context {
	if s == 0 {
		return ctx
	}
	return context.WithValue(ctx, seniorityKey{}, s)
}

// SeniorityOf returns the seniority of the call with the given context.
func SeniorityOf(ctx context.Context) Seniority {
	s, _ := ctx.Value(seniorityKey{}).(Seniority)
	return s
}
