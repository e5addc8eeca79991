package connectors

import (
	"context"
	"errors"
	"fmt"
)

// Reader reads a system that keeps records in order. It stores no position of its own, and
// writes nothing there.
type Reader interface {
	// Describe says what is read, and names the secrets that this needs.
	Describe() (target string, secrets []string)
	// Check reports what would keep Read from starting without a position.
	Check(ctx context.Context) error
	// Read calls take with the records after the positions, and periodically with none while
	// it is healthy. It returns the first error, or nil if it must be called again. After an
	// error that wraps [ErrStopped] it must not be called again until an operator says so.
	Read(ctx context.Context, positions map[string]string, take func([]Record) error) error
}

// Seeker is a [Reader] whose position an operator can choose.
type Seeker interface {
	Reader
	// Verify reports what would keep Read from continuing at the positions.
	Verify(ctx context.Context, positions map[string]string) error
	// Seek returns the positions that replace the given ones so that reading continues at a
	// place: "earliest", "latest", or one in the reader's own notation. An empty position
	// removes the stored one.
	Seek(ctx context.Context, positions map[string]string, to string) (map[string]string, error)
}

// ErrStopped marks a failure after which reading on could skip or repeat records, even if the
// symptom goes away: for example, a replaced server.
var ErrStopped = errors.New("stopped")

// Stop returns an error that wraps [ErrStopped].
func Stop(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrStopped, fmt.Sprintf(format, args...))
}

// Record is one incoming message.
type Record struct {
	// Position is where the reading of Stream, a partition or a table, continues after it.
	Stream, Position string
	// Name tells an operator where to find the record. A record without a name
	// only advances the position.
	Name      string
	Key, Type string
	Body      []byte
	// Err says why there is nothing to read. In a record without a Name it reports that a part
	// of the system cannot be read; the reader repeats it in every call for as long as it holds.
	Err error
	// Headers are those of a Kafka record or a webhook. A webhook's names are in lower case.
	Headers map[string]string
}

type caughtUpKey struct{}

// WithCaughtUp returns a context for [Reader.Read] that reports to notify when the reader has
// passed on all that its system held when Read began. It may be called more than once.
func WithCaughtUp(ctx context.Context, notify func()) context.Context {
	return context.WithValue(ctx, caughtUpKey{}, notify)
}

// CaughtUp calls the function given to [WithCaughtUp]. A reader calls it each time it reaches the end
// of its system. A restored cluster holds its timers until the first call, and the source's lag is the
// time since the latest one.
func CaughtUp(ctx context.Context) {
	if notify, ok := ctx.Value(caughtUpKey{}).(func()); ok {
		notify()
	}
}

type restoreKey struct{}

// WithRestore returns a context that tells a reader that the cluster was restored since the source was
// created. A restore moves positions back, possibly to records that their system has deleted since.
// The epoch is higher after each restore.
func WithRestore(ctx context.Context, epoch uint64) context.Context {
	return context.WithValue(ctx, restoreKey{}, epoch)
}

// RestoreEpoch returns the epoch given to [WithRestore], or 0.
func RestoreEpoch(ctx context.Context) uint64 {
	epoch, _ := ctx.Value(restoreKey{}).(uint64)
	return epoch
}
