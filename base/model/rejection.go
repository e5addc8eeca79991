package model

import (
	"fmt"
	"maps"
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
// command's key and replayed verbatim.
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

// Reject makes a rejection with a formatted message.
func Reject(code Code, reason, format string, args ...any) *Rejection {
	return &Rejection{Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// Details returns the details that were passed to entity.Context.RejectWith, or nil.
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

// Details are machine-readable information about a rejection.
type Details = map[string]string

// OwnDetails returns a copy of details without the reserved names, or nil if none is left.
func OwnDetails(all Details) Details {
	own := maps.Clone(all)
	maps.DeleteFunc(own, func(name, _ string) bool { return name == "outcome" || name == "version" || name == "accepted_at" })
	if len(own) == 0 {
		return nil
	}
	return own
}

// These are the reasons of the rejections that Writ itself makes. Package entity describes them.
const (
	ReplyTimeout      = "REPLY_TIMEOUT"
	ReplyAbandoned    = "REPLY_ABANDONED"
	RequestExpired    = "REQUEST_EXPIRED"
	RequestSkipped    = "REQUEST_SKIPPED"
	RequestDeclined   = "REQUEST_DECLINED"
	SagaDeadline      = "SAGA_DEADLINE"
	SagaCancelled     = "SAGA_CANCELLED"
	WaitTimeout       = "WAIT_TIMEOUT"
	SagaNotRunning    = "SAGA_NOT_RUNNING"
	SagaIrreversible  = "SAGA_IRREVERSIBLE"
	SagaOpen          = "SAGA_OPEN"
	CallKeyUsed       = "CALL_KEY_USED"
	RequestUnanswered = "REQUEST_UNANSWERED"
	UndoSkipped       = "UNDO_SKIPPED"
	SagaAbandoned     = "SAGA_ABANDONED"
)

// Unfinished reports whether a rejection's reason is [ReplyTimeout] or [ReplyAbandoned].
func Unfinished(reason string) bool { return reason == ReplyTimeout || reason == ReplyAbandoned }

// FieldError says what is wrong with one field of a message. See entity.Context.Invalid.
type FieldError struct {
	// Field is a path such as "lines[2].sku".
	Field   string
	Problem string
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Problem }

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
