package activation

import (
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/fault/boundary"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// domain is the domain in the ErrorInfo of a rejection.
const domain = "writ"

const typeURL = "type.googleapis.com/"

// submitResponse builds the response to a command from its idempotency key and stored outcome, wrapped for the
// node that forwarded it. The first call and all its retries get the same response, except for the fields
// Replayed and Tag.
func submitResponse(key *recordv1.Key, result *recordv1.Outcome, tag uint64, replayed bool) *nodev1.ForwardResponse {
	var m struct { // one allocation
		forward  nodev1.ForwardResponse
		answer   nodev1.ForwardResponse_Submit
		submit   writv1.SubmitResponse
		reply    anypb.Any
		accepted timestamppb.Timestamp
	}
	accepted := time.Unix(0, key.GetAcceptedAt())
	m.accepted.Seconds, m.accepted.Nanos = accepted.Unix(), int32(accepted.Nanosecond())
	m.submit = writv1.SubmitResponse{Replayed: replayed, AcceptedAt: &m.accepted, Version: result.GetVersion(), Tag: tag}
	if reply := result.GetReply(); reply != nil {
		m.reply.TypeUrl, m.reply.Value, m.submit.Reply = typeURL+reply.GetType(), reply.GetData(), &m.reply
	}
	if result.GetDecision() == recordv1.Outcome_REJECTED {
		m.submit.Rejection = rejectionStatus(result)
	} else {
		boundary.Count(boundary.Succeeded, 1)
	}
	m.answer.Submit, m.forward.Answer = &m.submit, &m.answer
	return &m.forward
}

func rejectionStatus(result *recordv1.Outcome) *spb.Status {
	st := &spb.Status{Code: int32(result.GetCode()), Message: result.GetMessage()}
	info, err := anypb.New(&errdetails.ErrorInfo{Reason: result.GetReason(), Domain: domain, Metadata: detailsOf(result.GetDetails())})
	// Encoding fails only for invalid UTF-8, and a stored record cannot contain that.
	if err == nil {
		st.Details = append(st.Details, info)
	}
	return st
}

// detailsOf converts a rejection's details from their stored form, a list of alternating names and values, to a
// map.
func detailsOf(pairs []string) model.Details {
	details := make(model.Details, len(pairs)/2)
	for ; len(pairs) >= 2; pairs = pairs[2:] {
		details[pairs[0]] = pairs[1]
	}
	return details
}

// outcomeResponse answers a request for the stored outcome of an idempotency key.
func outcomeResponse(key *recordv1.Key, result *recordv1.Outcome) *nodev1.ForwardResponse {
	body := &writv1.OutcomeResponse{}
	switch result.GetDecision() {
	case recordv1.Outcome_CANCELLED:
		body.State = writv1.OutcomeResponse_CANCELLED
	case recordv1.Outcome_REJECTED:
		body.State, body.Outcome = writv1.OutcomeResponse_REJECTED, submitResponse(key, result, 0, true).GetSubmit()
	case recordv1.Outcome_EXECUTED:
		body.State, body.Outcome = writv1.OutcomeResponse_EXECUTED, submitResponse(key, result, 0, true).GetSubmit()
	case recordv1.Outcome_DECISION_UNSPECIFIED: // an unknown outcome, stored by a newer binary
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Outcome{Outcome: body}}
}

// outcomeState answers a request for a command's outcome with only the given status, and no stored result.
func outcomeState(s writv1.OutcomeResponse_State) *nodev1.ForwardResponse {
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Outcome{Outcome: &writv1.OutcomeResponse{State: s}}}
}

// forwardJob wraps the answer to a batch job for the node that forwarded its call.
func forwardJob(answer *nodev1.JobAnswer) *nodev1.ForwardResponse {
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Job{Job: answer}}
}
