// Package preview marks the context of a subcommand that must change nothing. Clients refuse to send a change in it.
package preview

import (
	"context"
	"errors"
	"math"
)

// ErrChange is the refusal of a change during a preview.
var ErrChange = errors.New("a preview has tried to make a change, which was not sent: please report this bug in Writ")

// UnreachableVersion is a version that no entity reaches. A command that requires it can be replayed or refused, but
// never executed, so a preview may send it.
const UnreachableVersion uint64 = math.MaxUint64

type key struct{}

// Begin returns the context of a preview.
func Begin(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether a context is that of a preview.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
