package rpc

import (
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"

	"writ/base/model"
)

// PreparedError is a *[model.Error] whose status has been encoded in advance, so that it is cheap to send to
// many callers. The functions of this package pass it through. Nobody may change it.
type PreparedError struct {
	cause   *model.Error
	message *spb.Status
	status  *status.Status
}

// PrepareError encodes an error.
func PrepareError(e *model.Error) *PreparedError {
	message := ErrorProto(e)
	return &PreparedError{e, message, status.FromProto(message)}
}

func (e *PreparedError) Error() string { return e.cause.Error() }

func (e *PreparedError) Unwrap() error { return e.cause }

// GRPCStatus returns the status that gRPC sends.
func (e *PreparedError) GRPCStatus() *status.Status { return e.status }
