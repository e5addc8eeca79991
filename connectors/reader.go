package connectors

import (
	"context"
	"errors"
	"fmt"
)

// Reader reads a system that keeps records in order. It stores no position itself, and writes nothing to that
// system.
type Reader interface {
	// Describe returns the topic or table that is read, and the names of the required secrets.
	Describe() (target string, secrets []string)
	// Check tests that Read could start with no stored position. It returns the error that Read would get, or
	// nil.
	Check(ctx context.Context) error
	// Read passes the records that follow the given positions to the callback "take". While the system is
	// healthy but idle, Read periodically calls the callback with an empty list. Read returns at the first
	// error. It may also return nil, which tells the caller to call Read again. After an error that wraps
	// [ErrStopped], Read must not be called again until an operator allows it.
	Read(ctx context.Context, positions map[string]string, take func([]Record) error) error
}

// Seeker is a [Reader] whose position an operator can choose.
type Seeker interface {
	Reader
	// Verify tests that Read could continue at the given positions. It returns the error that Read would get,
	// or nil.
	Verify(ctx context.Context, positions map[string]string) error
	// Seek returns the positions that the caller must store for reading to continue at a target. The target
	// "to" is "earliest", "latest", or a text in the reader's own notation. The maps are keyed by stream, such
	// as a Kafka partition. An empty position in the result tells the caller to remove the stored one.
	Seek(ctx context.Context, positions map[string]string, to string) (map[string]string, error)
}

// SeekCounter is an optional interface for a [Seeker] that can tell the effect of a seek.
type SeekCounter interface {
	// CountSeek counts the records that a move between the given positions would skip and repeat.
	CountSeek(ctx context.Context, before, after map[string]string) (SeekCounts, error)
}

// SeekCounts is the effect of a seek.
type SeekCounts struct {
	// Skipped counts the unread records before the new position, and Repeated the records after it that were read.
	Skipped, Repeated uint64
	// Estimated is set if the server has changed so that the old position no longer tells exactly what was read.
	Estimated bool
}

// ErrStopped marks a reader's failure that must not be retried automatically, for example because the server
// was replaced. Reading on could skip or repeat records, even if the error no longer occurs.
var ErrStopped = errors.New("stopped")

// Stop returns an error that wraps [ErrStopped].
func Stop(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrStopped, fmt.Sprintf(format, args...))
}

// Record is one incoming message.
type Record struct {
	// Stream names the partition or table that the record comes from. Position is where to continue reading
	// that stream after this record.
	Stream, Position string
	// Name tells an operator where to find the record. A record without a name produces no command, and only
	// advances the source's stored position.
	Name      string
	Key, Type string
	Body      []byte
	// Err says why the record's content could not be read. In a record without a Name, Err instead reports
	// that a part of the external system, such as a partition, cannot be read. The reader repeats that record
	// in every batch until the failure ends.
	Err error
	// Headers holds the headers of a Kafka record or a webhook. A webhook's header names are in lower case.
	Headers map[string]string
}

type caughtUpKey struct{}

// WithCaughtUp returns a context for [Reader.Read]. The reader calls notify once it has delivered all records
// that existed when Read began, and again whenever it reaches the end.
func WithCaughtUp(ctx context.Context, notify func()) context.Context {
	return context.WithValue(ctx, caughtUpKey{}, notify)
}

// CaughtUp calls the function given to [WithCaughtUp]. A reader calls CaughtUp each time it has reached an
// end that the external system reported for all its parts, never because no record arrives.
//
// The source's lag is measured as the time since the latest such call. A restored cluster
// holds back its timers until the reader of each running source has called CaughtUp.
func CaughtUp(ctx context.Context) {
	if notify, ok := ctx.Value(caughtUpKey{}).(func()); ok {
		notify()
	}
}

type remainingKey struct{}

// WithRemaining returns a context for [Reader.Read]. The reader calls report, from any goroutine, with the
// number of records that it has yet to deliver.
func WithRemaining(ctx context.Context, report func(records uint64)) context.Context {
	return context.WithValue(ctx, remainingKey{}, report)
}

// Remaining calls the function given to [WithRemaining].
func Remaining(ctx context.Context, records uint64) {
	if report, ok := ctx.Value(remainingKey{}).(func(uint64)); ok {
		report(records)
	}
}

type restoreKey struct{}

// WithRestore returns a context that tells a reader that the cluster has been restored from a backup since
// the source was created. A restore moves the stored positions back, possibly to records that the external
// system has already deleted. The given epoch is higher after each restore.
func WithRestore(ctx context.Context, epoch uint64) context.Context {
	return context.WithValue(ctx, restoreKey{}, epoch)
}

// RestoreEpoch returns the epoch given to [WithRestore], or 0.
func RestoreEpoch(ctx context.Context) uint64 {
	epoch, _ := ctx.Value(restoreKey{}).(uint64)
	return epoch
}

type stoppedKey struct{}

// WithStopped returns a context that tells [Seeker.Seek] whether the source has stopped at its stored positions.
func WithStopped(ctx context.Context, stopped bool) context.Context {
	return context.WithValue(ctx, stoppedKey{}, stopped)
}

// Stopped returns the value given to [WithStopped], or false.
func Stopped(ctx context.Context) bool {
	stopped, _ := ctx.Value(stoppedKey{}).(bool)
	return stopped
}
