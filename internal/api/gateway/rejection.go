package gateway

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/internal/api/grpcerr"
	"writ/internal/api/header"
	writv1 "writ/proto/writ/v1"
)

// copyAnswer is the answer for one caller. The runtime may hand the same message
// to several callers, so it is never changed.
func copyAnswer(answer *writv1.SubmitResponse, tag uint64) *writv1.SubmitResponse {
	own := &writv1.SubmitResponse{
		Reply:      answer.GetReply(),
		Replayed:   answer.GetReplayed(),
		AcceptedAt: answer.GetAcceptedAt(),
		Version:    answer.GetVersion(),
		Tag:        tag,
	}
	if answer.GetRejection() != nil {
		own.Rejection = grpcerr.Rejection(answer)
	}
	return own
}

// refused is the answer on a stream to a command that has no outcome.
func refused(err error, tag uint64) *writv1.SubmitResponse {
	return &writv1.SubmitResponse{Tag: tag, Rejection: grpcerr.Proto(err)}
}

// markReplayed flags the answer of a unary call: as header for programs that
// read one before the message, as trailer beside the status of a rejection.
func markReplayed(ctx context.Context) {
	md := metadata.Pairs(header.Replayed, "true")
	// Both fail only when there is no stream to write to: the caller is gone.
	_ = grpc.SetHeader(ctx, md)
	_ = grpc.SetTrailer(ctx, md)
}

// rejectionError is the error of a unary call that was rejected by rule.
func rejectionError(own *writv1.SubmitResponse) error {
	if codes.Code(own.GetRejection().GetCode()) == codes.OK {
		return nil
	}
	return status.ErrorProto(own.GetRejection())
}
