package entity

import "writ/base/model"

// Code is the status code of a rejection. The values are those of
// google.rpc.Code; a handler can choose only these five.
//
// Its method Valid reports whether a handler may reject with it.
type Code = model.Code

// Codes that a handler may reject with.
const (
	NotFound           Code = model.NotFound
	AlreadyExists      Code = model.AlreadyExists
	PermissionDenied   Code = model.PermissionDenied
	FailedPrecondition Code = model.FailedPrecondition
	OutOfRange         Code = model.OutOfRange
)

// Rejection is a handler's final refusal of a command, which then has no effect. It is stored under the
// command's key and replayed verbatim. Make it with [Context.Reject].
//
// Its fields are Code, Reason and Message. The reason is machine-readable: capital letters, digits and underscores.
// Its methods are Error, Details, which returns the details of [Context.RejectWith], and With, which returns a copy
// that has other details.
//
//nolint:errname // a rejection is an outcome; it is an error only on its way out of a handler
type Rejection = model.Rejection

// Reason says why a call failed with an [Error], as opposed to getting the command's reply or rejection. The
// gateway maps each reason to one gRPC status (docs/reference/errors.md has the table).
type Reason = model.Reason

// Reasons, grouped by what they say about execution.
const (
	// Definitely not executed; fix the call.
	Invalid         Reason = model.Invalid
	TooLarge        Reason = model.TooLarge
	KeyReused       Reason = model.KeyReused
	VersionMismatch Reason = model.VersionMismatch
	Cancelled       Reason = model.Cancelled
	Unauthenticated Reason = model.Unauthenticated
	Denied          Reason = model.Denied
	HandlerPanic    Reason = model.HandlerPanic

	// Definitely not executed by this call; retry later with the same key.
	NotExecuted Reason = model.NotExecuted
	Overloaded  Reason = model.Overloaded
	NotYet      Reason = model.NotYet

	// The command is still in progress, so it has no outcome yet.
	InFlight Reason = model.InFlight

	// The outcome is unknown; a retry is safe only with the same key.
	OutcomeUnknown Reason = model.OutcomeUnknown
	Expired        Reason = model.Expired
)

// Error is a failure that is not a stored outcome of the command. All layers
// pass it on as this type; inspect it with [ReasonOf].
//
// Its fields are Reason, Message, the hint RetryAfter, and Details, which has short machine-readable values by name.
// Its methods are Error, With, which adds a detail, and Retry, which sets the hint.
type Error = model.Error

// Errorf makes an error with a formatted message.
func Errorf(reason Reason, format string, args ...any) *Error {
	return model.Errorf(reason, format, args...)
}

// ReasonOf returns the reason of an error, or "" if it has none.
func ReasonOf(err error) Reason { return model.ReasonOf(err) }

// Details are machine-readable information about a rejection. There can be at most 8, each named by 1 to 24
// lowercase letters, digits and underscores. The names "outcome", "version" and "accepted_at" are reserved.
// Details are sent in gRPC trailers, so each value is truncated to 480 bytes divided by the number of
// details.
type Details = map[string]string

// FieldError says what is wrong with one field of a message. See [Context.Invalid].
//
// Its fields are Field, a path such as "lines[2].sku", and Problem. Its method Error joins them.
type FieldError = model.FieldError

// FieldDetail is the prefix of the keys in Error.Details that describe invalid fields, as in
// "field.lines[2].sku".
const FieldDetail = model.FieldDetail

// Fields finds all field errors that an error wraps or joins, in order.
func Fields(err error) (fields []*FieldError) { return model.Fields(err) }

// WaitsFor is a key in the Error.Details of a NOT_YET error. Its value is the reason that the handler
// passed to [Context.NotYet].
const WaitsFor = model.WaitsFor
