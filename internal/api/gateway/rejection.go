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

// copyAnswer returns a copy of a response for one caller. The original must not be changed, because the
// runtime may give it to several callers.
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

// refused returns the response on a stream for a command that failed without an outcome.
func refused(err error, tag uint64) *writv1.SubmitResponse {
	return &writv1.SubmitResponse{Tag: tag, Rejection: grpcerr.Proto(err)}
}

// markReplayed marks the response of a unary call as a replay. It sets a header, for clients that read it
// before the message, and a trailer, which accompanies the status of a rejection.
func markReplayed(ctx context.Context) {
	md := metadata.Pairs(header.Replayed, "true")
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
