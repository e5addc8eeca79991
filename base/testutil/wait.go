package testutil

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

// This file polls for a condition in tests. Prefer waiting for a notification, or testing/synctest, where possible.
// Polling is for state that can only be polled, such as that of a real cluster.

// WaitTimeout is how long to wait before assuming a hang. It is not a check of speed, and is long because a busy
// machine can be many times slower.
const WaitTimeout = 2 * time.Minute

const (
	callInterval      = 50 * time.Millisecond
	conditionInterval = 2 * time.Millisecond
)

// WaitFor calls try until it succeeds, and returns its result. After Timeout, the last error fails the test.
func WaitFor[T any](tb testing.TB, try func(context.Context) (T, error)) (result T) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), WaitTimeout)
	defer cancel()
	if err := Poll(ctx, "waiting", func(ctx context.Context) (err error) {
		result, err = try(ctx)
		return err
	}); err != nil {
		tb.Fatal(err)
	}
	return result
}

// WaitUntil waits for a condition that is cheap to check. It also works in a test's cleanup.
func WaitUntil(tb testing.TB, what string, condition func() bool) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), WaitTimeout)
	defer cancel()
	if poll(ctx, conditionInterval, func(context.Context) error {
		if !condition() {
			return errors.New("false")
		}
		return nil
	}) != nil {
		tb.Fatalf("waited %v for %s", WaitTimeout, what)
	}
}

// Poll calls the given function repeatedly until it returns nil or a [FinalError], or until ctx ends. The
// string describes what is awaited, and is the prefix of any error that Poll returns.
func Poll(ctx context.Context, what string, check func(context.Context) error) error {
	if err := poll(ctx, callInterval, check); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

func poll(ctx context.Context, interval time.Duration, check func(context.Context) error) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var last error // the latest error, preferring one that the deadline did not cause
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[*FinalError](err); ok {
			return final.Err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w (last: %w)", ctx.Err(), last)
		case <-tick.C:
		}
	}
}

// FinalError wraps an error that a retry cannot fix. If a check returns one, polling stops at once.
type FinalError struct{ Err error }

func (e *FinalError) Error() string { return e.Err.Error() }

// Timed reports whether tests may fail for taking too much wall-clock time. That is the case if WRIT_TIMING
// is set, as it is by "scripts/stage/timing", a nightly stage that has the machine to itself.
func Timed() bool { return os.Getenv("WRIT_TIMING") != "" }

// AtMost logs how long something took. If it took longer than the limit, and timing checks are enabled (see
// [Timed]), AtMost also fails the test.
func AtMost(tb testing.TB, what string, took, limit time.Duration) {
	tb.Helper()
	report := tb.Logf
	if Timed() && took > limit {
		report = tb.Errorf
	}
	report("%s took %v; the limit is %v", what, took, limit)
}
