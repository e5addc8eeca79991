package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/entity"
	"writ/base/model"
)

// These are the reasons of an [Error]. docs/reference/errors.md describes each one.
const (
	ReasonInvalid         = "INVALID"
	ReasonTooLarge        = "TOO_LARGE"
	ReasonKeyReused       = "KEY_REUSED"
	ReasonVersionMismatch = "VERSION_MISMATCH"
	ReasonCancelled       = "CANCELLED"
	ReasonUnauthenticated = "UNAUTHENTICATED"
	ReasonDenied          = "DENIED"
	ReasonHandlerPanic    = "HANDLER_PANIC"
	ReasonNotExecuted     = "NOT_EXECUTED"
	ReasonOverloaded      = "OVERLOADED"
	ReasonNotYet          = "NOT_YET"
	ReasonInFlight        = "IN_FLIGHT"
	ReasonOutcomeUnknown  = "OUTCOME_UNKNOWN"
	ReasonExpired         = "EXPIRED"
)

// domain identifies the error details that come from Writ.
const domain = "writ"

// Error describes a call that failed without getting the command's outcome. A rejection by the handler is an
// outcome, and is a [RejectedError] instead.
type Error struct {
	// Reason classifies the last response. It is empty if the response did not come from Writ. It is also
	// empty if a read-only call timed out, because OUTCOME_UNKNOWN does not apply to a call that changes
	// nothing.
	Reason string
	// Code is the gRPC code of the last response.
	Code codes.Code
	// Message is human-readable.
	Message string
	// Unknown is set if this attempt or an earlier one may have executed the
	// command. Retry with the same key; a different key could execute it twice.
	// If Reason is EXPIRED, retrying does not help, because Writ no longer
	// remembers the key.
	Unknown bool
	// Attempts is the number of attempts that were made.
	Attempts int
	// Address is the node of the last attempt.
	Address string
	// RetryAfter is the delay that the node suggests before a retry, or 0.
	RetryAfter time.Duration
	// Details are machine-readable values, such as "limit", "size", "leader"
	// and "field".
	Details map[string]string
	// Err is the context's error, if the context ended the call.
	Err error
}

func (e *Error) Error() string {
	name := e.Reason
	if name == "" {
		name = e.Code.String()
	}
	text := name + ": " + e.Message
	if e.Unknown && e.Reason != ReasonOutcomeUnknown && e.Reason != ReasonExpired { // retrying after EXPIRED does not help
		text += " (an earlier attempt may have been executed: retry with the same key)"
	}
	if e.Attempts > 1 {
		text += fmt.Sprintf(" (%d attempts)", e.Attempts)
	}
	return text
}

// Fields returns the fields that a handler found invalid, each with its
// problem. If there are many or they are long, only some are returned; Message
// gives the total.
func (e *Error) Fields() map[string]string {
	fields := map[string]string{}
	for name, problem := range e.Details {
		if field, ok := strings.CutPrefix(name, entity.FieldDetail); ok {
			fields[field] = problem
		}
	}
	return fields
}

// Unwrap returns the context's error, so that errors.Is finds it.
func (e *Error) Unwrap() error { return e.Err }

// RejectedError is the stored outcome of a command that the entity's handler
// rejected. A retry with the same key returns it again for as long as the key
// is remembered.
//
// Check [IsUnknown] first: a deferred reply that ended without a result is stored as a rejection
// too, although its command may have taken effect. See [RejectedError.Unfinished].
type RejectedError struct {
	Code codes.Code
	// Reason is the machine-readable reason that the handler chose.
	Reason   string
	Message  string
	Replayed bool
	// AcceptedAt is when the command was first accepted.
	AcceptedAt time.Time
	// Version is the entity's version after the rejection.
	Version  uint64
	Attempts int

	// details is a pointer so that the struct stays comparable, because programs compare rejections with ==.
	details *entity.Details
}

// Details returns the details that the handler passed to RejectWith, or nil.
func (e *RejectedError) Details() entity.Details {
	if e.details == nil {
		return nil
	}
	return *e.details
}

// Unfinished reports whether the command's deferred reply ended without a result. The command may
// then have taken effect, or may still do so, and sending it with a new key can execute it twice.
func (e *RejectedError) Unfinished() bool { return entity.Unfinished(e.Reason) }

func (e *RejectedError) Error() string {
	text := e.Reason
	if e.Message != "" {
		text += ": " + e.Message
	}
	if e.Unfinished() {
		return "outcome unknown, the command may have taken effect: " + text
	}
	return "rejected: " + text
}

// answer is a decoded gRPC status.
type answer struct {
	err      *Error
	rejected *RejectedError // if this is set, ignore err
	info     bool           // the status comes from Writ, not from gRPC or a proxy
}

// deferred reports whether the command has begun, and its reply is still to come.
func (a *answer) deferred() bool { return a.err.Details[entity.PendingUntil] != "" }

// refusesToken reports whether a node, or a proxy before it, has not accepted the attempt's token.
func (a *answer) refusesToken() bool { return a.rejected == nil && a.err.Code == codes.Unauthenticated }

func read(st *status.Status) answer {
	a := answer{err: &Error{Code: st.Code(), Message: st.Message()}}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			if d.GetDomain() != domain {
				continue
			}
			a.info = true
			a.err.Reason = d.GetReason()
			a.err.Details = d.GetMetadata()
			if d.GetMetadata()["outcome"] == "rejected" {
				a.rejected = rejected(st, d)
			}
		case *errdetails.RetryInfo:
			a.err.RetryAfter = max(0, d.GetRetryDelay().AsDuration())
		}
	}
	return a
}

func rejected(st *status.Status, info *errdetails.ErrorInfo) *RejectedError {
	r := &RejectedError{Code: st.Code(), Reason: info.GetReason(), Message: st.Message()}
	if own := model.OwnDetails(info.GetMetadata()); own != nil {
		r.details = &own
	}
	// Ignore parse errors and leave the field zero, because the rejection is valid without these values.
	r.Version, _ = strconv.ParseUint(info.GetMetadata()["version"], 10, 64)
	r.AcceptedAt, _ = time.Parse(time.RFC3339Nano, info.GetMetadata()["accepted_at"])
	return r
}

// retryDecision says what to do with a failed attempt.
type retryDecision struct {
	again bool
	// unknown is set if this attempt may have been executed.
	unknown bool
	// nodeFailing is set if the node or the connection to it is failing, so that the retry should go to
	// another node.
	nodeFailing bool
	// wasReachable is set if the node of the failed attempt had been reachable before. It is not set for a
	// node that the client has never reached.
	wasReachable bool
	// foreign is set if the server is not a Writ node, so that retrying it cannot help.
	foreign bool
	// notYet is set if the entity's handler has asked the caller to wait.
	notYet bool
	// overloaded is set if a node has refused the attempt to protect itself.
	overloaded bool
	// awaitsVersion is set if a read has waited for a version until its attempt timed out.
	awaitsVersion bool
}

// classify decides how to continue after a failed attempt. It uses Writ's reason if there is one, and
// otherwise the gRPC code. sent says whether the request may have left this process.
func classify(a answer, sent bool) retryDecision {
	if a.info {
		switch a.err.Reason {
		case ReasonNotYet:
			return retryDecision{again: true, notYet: true}
		case ReasonOverloaded:
			return retryDecision{again: true, overloaded: true}
		case ReasonNotExecuted:
			return retryDecision{again: true}
		case ReasonOutcomeUnknown:
			return retryDecision{again: true, unknown: true}
		case ReasonExpired, ReasonInFlight:
			return retryDecision{unknown: true}
		case ReasonInvalid, ReasonTooLarge, ReasonKeyReused, ReasonVersionMismatch, ReasonCancelled,
			ReasonUnauthenticated, ReasonDenied, ReasonHandlerPanic:
			return retryDecision{}
		}
		// The reason comes from a newer version of Writ.
		return retryDecision{again: a.err.Code == codes.Unavailable, unknown: true}
	}
	if v, ok := classifyForeign(a.err, sent); ok {
		return v
	}
	switch a.err.Code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		return retryDecision{again: true, unknown: sent, nodeFailing: true}
	case codes.ResourceExhausted:
		return retryDecision{again: true, unknown: sent}
	case codes.Internal, codes.Unknown, codes.DataLoss:
		// If the request was sent, the codes of this case mean that the gRPC stream broke, so retry.
		// Otherwise they mean that the request could not be encoded, which a retry cannot fix.
		return retryDecision{again: sent, unknown: sent}
	default:
		return retryDecision{unknown: sent && a.err.Code != codes.Unimplemented}
	}
}

// IsUnknown reports whether err means that the command may or may not have taken effect. In that case, never
// send the command with a new key. A retry with the same key is safe, and usually returns the outcome. There
// are two exceptions, in which a retry returns the same error: the reason EXPIRED, and an unfinished deferred
// reply ([RejectedError.Unfinished]). In those cases, read the entity to find out what happened.
func IsUnknown(err error) bool {
	if r, ok := errors.AsType[*RejectedError](err); ok {
		return r.Unfinished()
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Unknown
	}
	if _, ok := errors.AsType[*TypeError](err); ok {
		return true
	}
	return err != nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled))
}
