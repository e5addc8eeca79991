package testutil

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	errNotYet, errNever := errors.New("not yet"), errors.New("never")
	for name, tt := range map[string]struct {
		third func(context.Context) error // the first two checks return errNotYet
		want  error
	}{
		"succeeds":                      {func(context.Context) error { return nil }, nil},
		"stops at a final error":        {func(context.Context) error { return &FinalError{errNever} }, errNever},
		"keeps the last complete check": {func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, errNotYet},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				checks := 0
				err := Poll(ctx, "it", func(ctx context.Context) error {
					checks++
					if checks < 3 {
						return errNotYet
					}
					return tt.third(ctx)
				})
				if !errors.Is(err, tt.want) {
					t.Errorf("got %v, want %v", err, tt.want)
				}
			})
		})
	}
}
