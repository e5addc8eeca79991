package rpc

import (
	"context"
	"errors"
	"math"
)

// This file marks the context of a subcommand that must change nothing. Clients refuse to send a change in it.

// ErrChangeInPreview is the refusal of a change during a preview.
var ErrChangeInPreview = errors.New("a preview has tried to make a change, which was not sent: please report this bug in Writ")

// UnreachableVersion is a version that no entity reaches. A command that requires it can be replayed or refused, but
// never executed, so a preview may send it.
const UnreachableVersion uint64 = math.MaxUint64

type key struct{}

// BeginPreview returns the context of a preview.
func BeginPreview(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// IsPreview reports whether a context is that of a preview.
func IsPreview(ctx context.Context) bool { return ctx.Value(key{}) != nil }
