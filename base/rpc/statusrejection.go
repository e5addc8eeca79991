package rpc

import (
	"maps"
	"strconv"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"

	"writ/base/model"
	writv1 "writ/proto/writ/v1"
)

// These are metadata keys and values in the ErrorInfo of a handler's rejection. The key outcomeDetail marks
// the status as a rejection. The ErrorInfo's Reason is not enough for that, because a handler may choose the
// same reason as one of Writ's own errors.
const (
	outcomeDetail    = "outcome"
	outcomeRejected  = "rejected"
	versionDetail    = "version"
	acceptedAtDetail = "accepted_at"
)

// RejectionStatus returns the status of a stored rejection. It depends only on the stored outcome, so the first
// response and all replays are identical.
func RejectionStatus(answer *writv1.SubmitResponse) *spb.Status {
	stored := answer.GetRejection()
	code := model.Code(stored.GetCode())
	if !code.Valid() {
		code = model.FailedPrecondition
	}
	details := map[string]string{
		outcomeDetail: outcomeRejected,
		versionDetail: strconv.FormatUint(answer.GetVersion(), 10),
	}
	// The handler's details need no size check here, because the runtime limited them when it stored the
	// rejection.
	maps.Copy(details, model.OwnDetails(ErrorInfo(stored).GetMetadata()))
	if at := answer.GetAcceptedAt(); at != nil {
		details[acceptedAtDetail] = at.AsTime().Format(time.RFC3339Nano)
	}
	st := &spb.Status{Code: int32(code), Message: truncateText(stored.GetMessage())}
	addDetail(st, &errdetails.ErrorInfo{
		Reason:   ShortText(ErrorInfo(stored).GetReason(), reasonBytes),
		Domain:   ErrorDomain,
		Metadata: details,
	})
	return st
}

// ErrorInfo returns the ErrorInfo that Writ attached to a status. If there is none, it returns a new ErrorInfo
// with the reason REJECTED.
func ErrorInfo(st *spb.Status) *errdetails.ErrorInfo {
	for _, d := range status.FromProto(st).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == ErrorDomain {
			return info
		}
	}
	return &errdetails.ErrorInfo{Reason: "REJECTED"}
}

// RejectionOf returns the rejection in a response, or nil if the command was executed.
func RejectionOf(answer *writv1.SubmitResponse) *model.Rejection {
	st := answer.GetRejection()
	if st == nil {
		return nil
	}
	info := ErrorInfo(st)
	return (&model.Rejection{Code: model.Code(st.GetCode()), Reason: info.GetReason(), Message: st.GetMessage()}).With(model.OwnDetails(info.GetMetadata()))
}
