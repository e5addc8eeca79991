package model

import (
	"errors"
	"fmt"
	"strconv"
	"time"
)

// Reason says why a call failed with an [Error], as opposed to getting the command's reply or rejection. The
// gateway maps each reason to one gRPC status (docs/reference/errors.md has the table).
type Reason string

// Reasons, grouped by what they say about execution.
const (
	// Definitely not executed; fix the call.
	Invalid         Reason = "INVALID"
	TooLarge        Reason = "TOO_LARGE"
	KeyReused       Reason = "KEY_REUSED"
	VersionMismatch Reason = "VERSION_MISMATCH"
	Cancelled       Reason = "CANCELLED"
	Unauthenticated Reason = "UNAUTHENTICATED"
	Denied          Reason = "DENIED"
	HandlerPanic    Reason = "HANDLER_PANIC"

	// Definitely not executed by this call; retry later with the same key.
	NotExecuted Reason = "NOT_EXECUTED"
	Overloaded  Reason = "OVERLOADED"
	NotYet      Reason = "NOT_YET"

	// The command is still in progress, so it has no outcome yet.
	InFlight Reason = "IN_FLIGHT"

	// The outcome is unknown; a retry is safe only with the same key.
	OutcomeUnknown Reason = "OUTCOME_UNKNOWN"
	Expired        Reason = "EXPIRED"
)

// Error is a failure that is not a stored outcome of the command. All layers
// pass it on as this type; inspect it with [ReasonOf].
type Error struct {
	Reason  Reason
	Message string
	// RetryAfter is a hint; 0 means none.
	RetryAfter time.Duration
	// Details are short machine-readable values, such as "limit", "max", "size"
	// and "field".
	Details map[string]string
}

func (e *Error) Error() string { return string(e.Reason) + ": " + e.Message }

// Errorf makes an error with a formatted message.
func Errorf(reason Reason, format string, args ...any) *Error {
	return &Error{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// With returns e with one more detail.
func (e *Error) With(name, value string) *Error {
	if e.Details == nil {
		e.Details = make(map[string]string, 2)
	}
	e.Details[name] = value
	return e
}

// Retry returns e with a hint of when to try again.
func (e *Error) Retry(after time.Duration) *Error {
	e.RetryAfter = after
	return e
}

// ReasonOf returns the reason of an error, or "" if it has none.
func ReasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	return ""
}

// These are keys of [Error.Details] that package entity describes.
const (
	FieldDetail  = "field."
	WaitsFor     = "waits_for"
	PendingUntil = "pending_until"
	FirstOutcome = "first_outcome"
)

// Unconvertible is a key in an error's details. It marks the error of an entity whose state has a known type,
// but cannot be decoded or upgraded.
const Unconvertible = "unconvertible"

// WaitsForWorker is the value of the error detail "waits_for" if no worker could run a message.
const WaitsForWorker = "WORKER"

// Postpone returns the NOT_YET error with which a handler asks for its message to be retried after a pause.
func Postpone(pause time.Duration, reason, message string) *Error {
	return Errorf(NotYet, "%s: %s", reason, message).
		With(WaitsFor, reason).Retry(min(max(pause, 10*time.Millisecond), 5*time.Minute))
}

// maxLimit is the largest value that can be configured for any limit (see CheckLimit). It is small enough
// that sums of limits and sizes cannot overflow.
const maxLimit = 1 << 40

// CheckLimit validates the configured value of a limit. name is the limit's name as listed in
// docs/reference/limits.md, and appears in the error.
func CheckLimit(name string, value int64) error {
	switch {
	case value <= 0:
		return fmt.Errorf("limit %s must be positive, is %d", name, value)
	case value > maxLimit:
		return fmt.Errorf("limit %s must be at most %d, is %d", name, int64(maxLimit), value)
	}
	return nil
}

// OverLimit returns the error for something that exceeds a size limit. All such errors are created here so
// that they have the same details: "limit" (the name in docs/reference/limits.md), "max" and "size".
func OverLimit(what, limit string, size, maximum int) *Error {
	return overLimit("the %s has %d bytes, limit %s is %d", what, limit, size, maximum)
}

// TooMany is like [OverLimit], but for a limit on a count.
func TooMany(what, limit string, number, maximum int) *Error {
	return overLimit("too many %s: %d, limit %s is %d", what, limit, number, maximum)
}

func overLimit(format, what, limit string, size, maximum int) *Error {
	return Errorf(TooLarge, format, what, size, limit, maximum).
		With("limit", limit).With("max", strconv.Itoa(maximum)).With("size", strconv.Itoa(size))
}

// Overload returns the error for work that is refused because a capacity limit is currently reached. Its
// details are "limit" (the name in docs/reference/limits.md) and "max".
func Overload(limit string, maximum int64, format string, args ...any) *Error {
	return Errorf(Overloaded, format+" (limit %s is %d): retry later with the same key", append(args, limit, maximum)...).
		With("limit", limit).With("max", strconv.FormatInt(maximum, 10))
}

const refusedDetail, sealed = "refused", "sealed"

// ErrSealed is the answer of a shard that has split: the caller must ask its children.
func ErrSealed(shard uint32) *Error {
	return Errorf(NotExecuted, "shard %d has split: see \"writ cluster shards\"", shard).
		With(refusedDetail, sealed).With("shard", strconv.FormatUint(uint64(shard), 10))
}

// IsSealed reports whether an error means that the shard has split. It matches [ErrSealed], and the error
// with which a sealed shard's store refuses a record.
func IsSealed(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == NotExecuted && e.Details[refusedDetail] == sealed
}
