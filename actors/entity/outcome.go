package entity

import (
	"errors"
	"fmt"
	"strconv"
	"time"
)

// Code is the status code of a rejection. The values are those of
// google.rpc.Code; a handler can choose only these five.
type Code uint32

// Codes that a handler may reject with.
const (
	NotFound           Code = 5
	AlreadyExists      Code = 6
	PermissionDenied   Code = 7
	FailedPrecondition Code = 9
	OutOfRange         Code = 11
)

// Valid reports whether a handler may reject with c.
func (c Code) Valid() bool {
	switch c {
	case NotFound, AlreadyExists, PermissionDenied, FailedPrecondition, OutOfRange:
		return true
	}
	return false
}

// Rejection is a handler's final refusal of a command, which then has no effect. It is stored under the
// command's key and replayed verbatim. Make it with [Context.Reject].
//
//nolint:errname // a rejection is an outcome; it is an error only on its way out of a handler
type Rejection struct {
	Code Code
	// Reason is machine-readable: capital letters, digits and underscores.
	Reason string
	// Message is human-readable.
	Message string

	// details is a pointer so that the struct stays comparable, because programs compare rejections with ==.
	details *Details
}

// Details returns the details that were passed to [Context.RejectWith], or nil.
func (r *Rejection) Details() Details {
	if r.details == nil {
		return nil
	}
	return *r.details
}

// With returns a copy of r that has these details.
func (r *Rejection) With(details Details) *Rejection {
	with := &Rejection{Code: r.Code, Reason: r.Reason, Message: r.Message}
	if len(details) > 0 {
		with.details = &details
	}
	return with
}

func (r *Rejection) Error() string { return r.Reason + ": " + r.Message }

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

// maxLimit is the largest value that can be configured for any limit (see CheckLimit). It is small enough
// that sums of limits and sizes cannot overflow.
const maxLimit = 1 << 40

// CheckLimit validates the configured value of a limit. name is the limit's name as listed in
// docs/reference/limits.md, and appears in the error.
//
// Deprecated: Only Writ's runtime uses this.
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
//
// Deprecated: Only Writ's runtime uses this.
func OverLimit(what, limit string, size, maximum int) *Error {
	return overLimit("the %s has %d bytes, limit %s is %d", what, limit, size, maximum)
}

// TooMany is like [OverLimit], but for a limit on a count.
//
// Deprecated: Only Writ's runtime uses this.
func TooMany(what, limit string, number, maximum int) *Error {
	return overLimit("too many %s: %d, limit %s is %d", what, limit, number, maximum)
}

func overLimit(format, what, limit string, size, maximum int) *Error {
	return Errorf(TooLarge, format, what, size, limit, maximum).
		With("limit", limit).With("max", strconv.Itoa(maximum)).With("size", strconv.Itoa(size))
}

// Overload returns the error for work that is refused because a capacity limit is currently reached. Its
// details are "limit" (the name in docs/reference/limits.md) and "max".
//
// Deprecated: Only Writ's runtime uses this.
func Overload(limit string, maximum int64, format string, args ...any) *Error {
	return Errorf(Overloaded, format+" (limit %s is %d): retry later with the same key", append(args, limit, maximum)...).
		With("limit", limit).With("max", strconv.FormatInt(maximum, 10))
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
