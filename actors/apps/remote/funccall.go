package remote

import (
	"cmp"
	"net/http"
	"time"

	"writ/base/workerproto"
	"writ/connectors"
)

// This file converts between a sink's attempt and the call of a sink function. The connector "worker" and the test kit
// share it, so that a function's result means the same in both.

// FunctionCall returns the call for an event, without its timeout and its data.
func FunctionCall(e *connectors.Event) workerproto.FunctionCall {
	call := workerproto.FunctionCall{
		Sink: e.Sink, ID: e.Key, Tenant: e.Tenant, Source: workerproto.Address{Kind: e.SourceKind, ID: e.SourceID},
		Message: workerproto.Message{Type: e.Type}, Key: cmp.Or(e.IdempotencyKey, e.ID), InDoubt: e.InDoubt, Traceparent: e.TraceParent,
		Attempt: e.Attempt,
	}
	if !e.Deadline.IsZero() {
		call.Deadline = new(e.Deadline.UnixMicro())
	}
	return call
}

// FunctionOutcome returns what a function's result means to its sink.
func FunctionOutcome(r *workerproto.Result, reply []byte) (result connectors.Result) {
	switch {
	case r.Error != nil && r.Unencodable:
		result = connectors.Unknown.Because("the function failed: its reply cannot be encoded: %s", *r.Error)
		result.LaneOnly = true
		result.ParkIfRepeated = true
	case r.Error != nil:
		result = connectors.Unknown.Because("the function failed: %s", *r.Error)
		result.LaneOnly = true
	case r.NotYet != nil && r.NotYet.Reason == UnreadableRequest && r.NotYet.Unreachable:
		result = connectors.Trouble.Because("the function cannot read %s", r.NotYet.Message)
		result.LaneOnly = true
	case r.NotYet != nil && r.NotYet.Unreachable:
		result = connectors.Trouble.Because("the function has no connection to %s", r.NotYet.Message)
		result.LaneOnly = true
	case r.NotYet != nil:
		result = connectors.Trouble.Because("the function asks for a retry: %s %s", r.NotYet.Reason, r.NotYet.Message)
		result.RetryAfter, result.LaneOnly = time.Duration(min(r.NotYet.Pause, time.Hour.Microseconds()))*time.Microsecond, true
		result.NotYet = true
	case r.Reject != nil:
		// The status 402 tells the sink that the refusal also covers earlier attempts with this key.
		result = connectors.Refused.Because("the function rejected it: %s %s", r.Reject.Reason, r.Reject.Message)
		result.Answer = &connectors.Answer{Status: http.StatusPaymentRequired, Headers: RejectionHeaders(r.Reject)}
	case r.Reply != nil:
		result = connectors.Result{Outcome: connectors.Taken, Answer: &connectors.Answer{
			Status: http.StatusOK, Headers: ReplyHeaders(), Body: reply, Cut: r.ReplySize > len(reply), Size: r.ReplySize,
		}}
	default:
		return connectors.Unknown.Because("the function's result has none of reply, reject, not_yet and error")
	}
	return result
}
