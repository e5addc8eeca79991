package gateway

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// copyAnswer returns a copy of a response for one caller. The original must not be changed, because the
// runtime may give it to several callers.
func copyAnswer(answer *writv1.SubmitResponse, tag uint64) *writv1.SubmitResponse {
	own := &writv1.SubmitResponse{
		Reply:       answer.GetReply(),
		Replayed:    answer.GetReplayed(),
		NotCompared: answer.GetNotCompared(),
		AcceptedAt:  answer.GetAcceptedAt(),
		Version:     answer.GetVersion(),
		Tag:         tag,
	}
	if answer.GetRejection() != nil {
		own.Rejection = rpc.RejectionStatus(answer)
	}
	return own
}

// refused builds the response that a command stream sends for a command that failed with an error, and so has
// no outcome.
func refused(err error, tag uint64) *writv1.SubmitResponse {
	return &writv1.SubmitResponse{Tag: tag, Rejection: rpc.ErrorProto(err)}
}

// markReplayed marks the response of a unary call as the replay of a stored outcome. It sets the mark in a
// header, for clients that read headers before the response message. It also sets it in a trailer, because a
// rejection is sent as a gRPC status, which arrives with the trailers.
func markReplayed(ctx context.Context) {
	md := metadata.Pairs(rpc.ReplayedHeader, "true")
	// Ignore the errors, which occur only if the caller has disconnected.
	_ = grpc.SetHeader(ctx, md)
	_ = grpc.SetTrailer(ctx, md)
}

// rejectionError returns a handler's rejection as the error of a unary call.
func rejectionError(own *writv1.SubmitResponse) error {
	if codes.Code(own.GetRejection().GetCode()) == codes.OK {
		return nil
	}
	return status.ErrorProto(own.GetRejection())
}
