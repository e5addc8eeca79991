package entity

import (
	"fmt"
	"maps"
	"time"
)

// Details tell a program more about a rejection: at most 8, each named by 1 to 24 small
// letters, digits and underscores. The names outcome, version and accepted_at are Writ's.
// They travel in gRPC trailers, so values are cut to an equal share of 480 bytes.
type Details = map[string]string

// OwnDetails is for the runtime: a copy of details without those that are Writ's; nil if
// none is left.
func OwnDetails(all Details) Details {
	own := maps.Clone(all)
	maps.DeleteFunc(own, func(name, _ string) bool { return name == "outcome" || name == "version" || name == "accepted_at" })
	if len(own) == 0 {
		return nil
	}
	return own
}

// RejectWith is [Context.Reject] with details, which are stored and replayed too.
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

// FieldDetail and a field's path name the detail of an INVALID that has the
// field's problem.
const FieldDetail = "field."

// Invalid returns the error by which a handler refuses a malformed command or query; join
// several with [errors.Join]. Nothing is stored, so the fixed command may have the same
// key. A key that is stored is replayed without the handler, however strict that has become.
//
// Judge the message alone by it, and use [Context.Reject] for what depends on state or
// time: else a late copy of the refused command could still be executed.
//
// In an event or a timer it counts as a failure. A source lists it as a problem.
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

// NotYet returns the error by which a handler asks for the message again after a pause,
// which is kept between 10 ms and 5 minutes. Nothing is stored, and the key stays free. The
// reason has the form of a rejection's; callers find it in the detail "waits_for".
//
// The Go client repeats a command or query until its deadline. A timer is put off. An event,
// or a command from a topic or table, waits and holds up its lane: never wait for something
// that the same sender sends later. None of them is parked for it, however long it takes.
func (c *Context) NotYet(pause time.Duration, reason, format string, args ...any) error {
	return Errorf(NotYet, "%s: %s", reason, fmt.Sprintf(format, args...)).
		With(WaitsFor, reason).Retry(min(max(pause, 10*time.Millisecond), 5*time.Minute))
}

// WaitsFor names the detail of a NOT_YET that has the handler's reason.
const WaitsFor = "waits_for"
