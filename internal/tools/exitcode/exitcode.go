package exitcode

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/actors/client"
	"writ/internal/tools/adminclient"
)

// Exit statuses.
const (
	Failed      = 1 // any failure without a status of its own
	Usage       = 2
	Rejected    = 3
	Refused     = 4
	NotExecuted = 5
	Unknown     = 6
)

// UsageError is an invalid command line.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// RefusedError is the error for a command that was found invalid before it was sent.
type RefusedError struct{ Err error }

func (e *RefusedError) Error() string { return e.Err.Error() }
func (e *RefusedError) Unwrap() error { return e.Err }

// StatusError is a failure with an explicit exit status.
type StatusError struct {
	Err    error
	Status int
}

func (e *StatusError) Error() string { return e.Err.Error() }
func (e *StatusError) Unwrap() error { return e.Err }

// Of returns the status with which the process exits after err.
func Of(err error) int {
	if err == nil {
		return 0
	}
	if _, ok := errors.AsType[*UsageError](err); ok {
		return Usage
	}
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Status
	}
	if errors.Is(err, adminclient.ErrUnknown) {
		return Unknown
	}
	return Failed
}

// Result tells a script what happened to a command.
type Result struct {
	// Executed is "yes", "no" or "unknown". After "unknown", only a retry with the same key is safe.
	Executed string `json:"executed"`
	// Replayed is set if the result is the stored outcome of an earlier call with the same key.
	Replayed bool `json:"replayed"`
	// NotCompared is set if a replay's payload could not be compared with that of the earlier call.
	NotCompared bool              `json:"not_compared,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	Message     string            `json:"message,omitempty"`
	Details     map[string]string `json:"details,omitempty"`
	// Status is the matching exit status.
	Status int `json:"-"`
	// Unfinished is set if the command's deferred reply ended without a result. Retrying the command with the
	// same key returns the same error.
	Unfinished bool `json:"-"`
}

// ResultOf classifies the error of a command or a query.
func ResultOf(err error) Result {
	if err == nil {
		return Result{Executed: "yes"}
	}
	if e, ok := errors.AsType[*StatusError](err); ok {
		return Result{Executed: "unknown", Message: err.Error(), Status: e.Status}
	}
	v := Result{Executed: "no", Reason: "FAILED", Message: err.Error(), Status: Failed}
	if _, ok := errors.AsType[*UsageError](err); ok {
		v.Reason, v.Status = "USAGE", Usage
	}
	if _, ok := errors.AsType[*RefusedError](err); ok || adminclient.IsUnknownType(err) {
		v.Reason, v.Status = client.ReasonInvalid, Refused
	}
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		v.Reason, v.Message, v.Replayed, v.Status = r.Reason, r.Message, r.Replayed, Rejected
		v.Details = r.Details()
		if r.Unfinished() {
			v.Executed, v.Status, v.Unfinished = "unknown", Unknown, true
		}
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		v.Reason, v.Details = cmp.Or(e.Reason, e.Code.String()), e.Details
		switch {
		case e.Unknown || e.Reason == client.ReasonExpired:
			v.Executed, v.Status = "unknown", Unknown
		case e.Err == nil && e.Reason != "": // a node has refused the command, and a retry would not help
			v.Status = Refused
		default:
			v.Status = NotExecuted
		}
	} else if adminclient.Unavailable(err) {
		v.Reason, v.Status = client.ReasonNotExecuted, NotExecuted
	}
	v.Message = strings.TrimPrefix(v.Message, v.Reason+": ")
	return v
}

// DetailsText formats the details of a rejection, to be appended to its message.
func DetailsText(details map[string]string) string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(details)) {
		fmt.Fprintf(&text, ", %s=%q", name, details[name])
	}
	return text.String()
}

// UnfinishedAdvice tells the user what to do about a command whose deferred reply has ended without a result.
const UnfinishedAdvice = "do not send it with a new key, which could execute it twice; " +
	`"writ explain --entity KIND/ID --key KEY" shows how far it got`
