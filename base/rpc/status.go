package rpc

import (
	"context"
	"errors"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/base/model"
)

// This file converts between the errors of this process and gRPC statuses.
//
// Inside the process, an error is a *[model.Error] or a context's error. On the wire it is a status from the table in
// status.go, with a google.rpc.ErrorInfo whose domain is "writ". Messages and details are truncated, so that the
// trailers of an error fit the 8 KiB that the strictest gRPC clients accept.

// ErrorDomain is the domain in the ErrorInfo of every status that Writ creates.
const ErrorDomain = "writ"

// FullNameDetail is a key in an error's Details. If a call is refused because it named a command or query
// without its protobuf package, the value is the full name, with the package.
const FullNameDetail = "full_name"

// NoLaneDetail is a key in the Details of an error that says that a lane does not exist.
const NoLaneDetail = "no_lane"

// TenantDetail is a key in the Details of an error that a change of the caller's token or rule has caused. Its value
// is the tenant for which the call has acted, or would act.
const TenantDetail = "tenant"

// ExpectedTenantDetail is a key in the Details of a call that was refused because it expects another tenant.
const ExpectedTenantDetail = "expected_tenant"

// outcome holds the gRPC status code and the default retry delay for one error reason.
type outcome struct {
	reason model.Reason
	code   codes.Code
	// retry is the default delay in RetryInfo. If it is 0, a retry does not help, and no RetryInfo is sent.
	retry time.Duration
}

// outcomes maps reasons to gRPC codes. Each reason appears once, but many share
// a code, so the reverse mapping must use the reason, never the code.
func outcomes() []outcome {
	return []outcome{
		// Not executed; fix the call.
		{model.Invalid, codes.InvalidArgument, 0},
		{model.TooLarge, codes.InvalidArgument, 0},
		{model.KeyReused, codes.Aborted, 0},
		{model.VersionMismatch, codes.Aborted, 0},
		{model.Cancelled, codes.FailedPrecondition, 0},
		{model.Unauthenticated, codes.Unauthenticated, 0},
		{model.Denied, codes.PermissionDenied, 0},
		{model.HandlerPanic, codes.Internal, 0},
		// These reasons mean that the command was not executed, and can be retried later with the same key.
		{model.NotExecuted, codes.Unavailable, 50 * time.Millisecond},
		{model.Overloaded, codes.ResourceExhausted, 200 * time.Millisecond},
		{model.NotYet, codes.Unavailable, time.Second},
		// Not decided yet: ask Outcome.
		{model.InFlight, codes.Aborted, 100 * time.Millisecond},
		// The outcome is unknown: retry with the same key, or check manually.
		{model.OutcomeUnknown, codes.Unavailable, 50 * time.Millisecond},
		{model.Expired, codes.FailedPrecondition, 0},
	}
}

// byReason looks up a reason in the table.
func byReason(reason model.Reason) (outcome, bool) {
	for _, o := range outcomes() {
		if o.reason == reason {
			return o, true
		}
	}
	return outcome{}, false
}

// ToStatus converts an error to a gRPC status error with ErrorInfo, and nil to nil. A context's error becomes
// DEADLINE_EXCEEDED or CANCELLED. Any other error without a reason becomes OUTCOME_UNKNOWN, and its text is
// dropped, because it may reveal internals.
func ToStatus(err error) error {
	if err == nil {
		return nil
	}
	if prepared, ok := errors.AsType[*PreparedError](err); ok {
		return prepared
	}
	return status.ErrorProto(ErrorProto(err))
}

// ErrorProto is like [ToStatus], but returns the status as a message.
func ErrorProto(err error) *spb.Status {
	if prepared, ok := errors.AsType[*PreparedError](err); ok {
		return prepared.message
	}
	var e *model.Error
	switch {
	case errors.As(err, &e):
		if o, ok := byReason(e.Reason); ok {
			return o.status(e)
		}
	case errors.Is(err, context.DeadlineExceeded):
		return status.New(codes.DeadlineExceeded, "the deadline passed before the outcome was known: retry with the same key").Proto()
	case errors.Is(err, context.Canceled):
		return status.New(codes.Canceled, "the call was cancelled before the outcome was known: retry with the same key").Proto()
	}
	return ErrorProto(model.Errorf(model.OutcomeUnknown, "internal error in the node, see its log: retry with the same key"))
}

func (o outcome) status(e *model.Error) *spb.Status {
	st := &spb.Status{Code: int32(o.code), Message: truncateText(e.Message)}
	addDetail(st, &errdetails.ErrorInfo{Reason: string(o.reason), Domain: ErrorDomain, Metadata: limitDetails(e.Details)})
	retry := e.RetryAfter
	if retry <= 0 {
		retry = o.retry
	}
	if retry > 0 {
		addDetail(st, &errdetails.RetryInfo{RetryDelay: durationpb.New(retry)})
	}
	return st
}

// FromStatus converts the error of a call to another node into a *[model.Error]. The caller passes true for
// "sent" if any part of the call may have left this node.
//
// If the call failed because ctx has ended, FromStatus returns a context error instead, unless the cause is
// [ErrSuperseded]. The other node may notice the deadline before ctx expires here, so a DEADLINE_EXCEEDED
// status also becomes a context error.
func FromStatus(ctx context.Context, err error, sent bool) error {
	if err == nil {
		return nil
	}
	if prepared, ok := errors.AsType[*PreparedError](err); ok {
		return prepared
	}
	st := status.Convert(err)
	if e := decode(st); e != nil {
		return e
	}
	if _, bounded := ctx.Deadline(); bounded && sent && st.Code() == codes.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	text := truncateText(st.Code().String() + ": " + st.Message())
	if ctx.Err() != nil {
		if !errors.Is(context.Cause(ctx), ErrSuperseded) {
			return ctx.Err()
		}
		text = ErrSuperseded.Error()
	}
	if sent {
		return model.Errorf(model.OutcomeUnknown, "the link to the node failed: %s", text)
	}
	return model.Errorf(model.NotExecuted, "the node could not be reached: %s", text)
}

// decode reads a status that Writ created, and returns nil for any other. A
// reason that this version does not recognize counts as an unknown outcome.
func decode(st *status.Status) *model.Error {
	var info *errdetails.ErrorInfo
	var retry time.Duration
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			if info == nil && d.GetDomain() == ErrorDomain {
				info = d
			}
		case *errdetails.RetryInfo:
			retry = max(0, d.GetRetryDelay().AsDuration())
		}
	}
	if info == nil {
		return nil
	}
	e := &model.Error{
		Reason:     model.Reason(info.GetReason()),
		Message:    truncateText(st.Message()),
		RetryAfter: retry,
		Details:    limitDetails(info.GetMetadata()),
	}
	if _, known := byReason(e.Reason); !known || info.GetMetadata()[outcomeDetail] == outcomeRejected {
		return model.Errorf(model.OutcomeUnknown, "the node gave an answer that this version does not know: %s: %s",
			ShortText(info.GetReason(), reasonBytes), e.Message).Retry(retry)
	}
	return e
}

// addDetail appends a message to the details of a status. If the message cannot be encoded, it is left out,
// and the status remains usable. Encoding fails only on invalid UTF-8, which callers have already replaced.
func addDetail(st *spb.Status, detail proto.Message) {
	if packed, err := anypb.New(detail); err == nil {
		st.Details = append(st.Details, packed)
	}
}

// ErrSuperseded is the context.Cause of a call that was cancelled because the called node lost the shard's
// leadership before it answered.
var ErrSuperseded = errors.New("it no longer leads the shard and does not answer")
