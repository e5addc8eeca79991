package syncutil

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// Sleep waits for d and reports true. It reports false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Backoff returns the nth delay, counted from 1, of a backoff that doubles from first to most. It is for callers
// that store a count of failures, which outlives the process, instead of a [backoff.ExponentialBackOff].
func Backoff(n int, first, most time.Duration) (delay time.Duration) {
	delays := backoff.ExponentialBackOff{InitialInterval: first, Multiplier: 2, MaxInterval: most}
	for ; n > 0 && first > 0 && delay < most; n-- {
		delay = delays.NextBackOff()
	}
	return min(delay, most)
}
