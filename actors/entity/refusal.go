package entity

import (
	"fmt"
	"maps"
	"time"
)

// Details are machine-readable information about a rejection. There can be at most 8, each named by 1 to 24
// lowercase letters, digits and underscores. The names "outcome", "version" and "accepted_at" are reserved.
// Details are sent in gRPC trailers, so each value is truncated to 480 bytes divided by the number of
// details.
type Details = map[string]string

// OwnDetails returns a copy of details without the reserved names, or nil if none is left.
//
// Deprecated: Only Writ's runtime uses this.
func OwnDetails(all Details) Details {
	own := maps.Clone(all)
	maps.DeleteFunc(own, func(name, _ string) bool { return name == "outcome" || name == "version" || name == "accepted_at" })
	if len(own) == 0 {
		return nil
	}
	return own
}

// RejectWith is like [Context.Reject], and adds details that are stored and replayed with the rejection.
func (c *Context) RejectWith(details Details, code Code, reason, format string, args ...any) error {
	return (&Rejection{Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}).With(details)
}

// FieldError says what is wrong with one field of a message. See [Context.Invalid].
type FieldError struct {
	// Field is a path such as "lines[2].sku".
	Field   string
	Problem string
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Problem }

// FieldDetail is the prefix of the keys in [Error.Details] that describe invalid fields, as in
// "field.lines[2].sku".
const FieldDetail = "field."

// Invalid returns the error with which a handler refuses a malformed command or query; combine several with
// [errors.Join]. Nothing is stored, so the corrected command can reuse the key. A key whose outcome is
// already stored is replayed without calling the handler, even if validation has since become stricter.
//
// Use Invalid only for checks on the message itself. Use [Context.Reject] for checks that depend on state or
// time. Invalid stores no outcome, so a delayed copy of the command could pass such a check later and be
// executed.
//
// For an event or a timer, the error counts as a failure. If the command came from a source, the source lists
// the error among its problems.
func (c *Context) Invalid(field, format string, args ...any) error {
	return &FieldError{Field: field, Problem: fmt.Sprintf(format, args...)}
}

// Fields finds all field errors that an error wraps or joins, in order.
func Fields(err error) (fields []*FieldError) {
	switch e := err.(type) { //nolint:errorlint // errors.As finds only the first
	case *FieldError:
		if e != nil {
			return []*FieldError{e}
		}
	case interface{ Unwrap() error }:
		return Fields(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, one := range e.Unwrap() {
			fields = append(fields, Fields(one)...)
		}
	}
	return fields
}

// NotYet returns the error with which a handler asks for the message to be
// retried after a delay, which is clamped to between 10 ms and 5 minutes.
// Nothing is stored, and the idempotency key stays unused. The reason has the
// same format as a rejection's; callers find it in the detail "waits_for".
//
// The Go client retries a command or query until its deadline. A timer is postponed. An event, or a command
// from a Kafka or PostgreSQL source, waits and blocks its lane, so never wait for something that the same
// sender sends later. NotYet never causes a timer or lane to be parked, however long the wait.
func (c *Context) NotYet(pause time.Duration, reason, format string, args ...any) error {
	return Errorf(NotYet, "%s: %s", reason, fmt.Sprintf(format, args...)).
		With(WaitsFor, reason).Retry(min(max(pause, 10*time.Millisecond), 5*time.Minute))
}

// WaitsFor is a key in the [Error.Details] of a NOT_YET error. Its value is the reason that the handler
// passed to [Context.NotYet].
const WaitsFor = "waits_for"
