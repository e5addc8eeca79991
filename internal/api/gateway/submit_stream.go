package gateway

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// SubmitStream executes many commands. Up to StreamInFlight of them run at once, in no particular order, even
// for one entity. A client that needs an order must wait for each response.
//
// Each response carries the tag of its request. A refusal or a rejection is reported in the response, even
// for a request that cannot be decoded. The stream itself fails only if its connection breaks or a message
// exceeds Limits.Message. After the client has closed its side, the stream ends with the last response.
func (s *EntityService) SubmitStream(stream grpc.BidiStreamingServer[writv1.SubmitRequest, writv1.SubmitResponse]) error {
	ctx := stream.Context()
	id, err := s.credentials.Authenticate(ctx)
	if err != nil {
		return s.status(err)
	}
	for _, name := range []string{rpc.KeyHeader, rpc.KeyBytesHeader} {
		if len(metadata.ValueFromIncomingContext(ctx, name)) > 0 {
			return s.status(model.Errorf(model.Invalid,
				"a stream carries many commands: set idempotency_key in each of them instead of the metadata %s", name))
		}
	}
	return serveStream(stream, submitCalls{clientStream{s, id.Tenant}}, s.limits, s.stopping, s.log)
}

// submitCalls is the streamCalls implementation for SubmitStream, on which a client sends commands.
type submitCalls struct{ clientStream }

func (submitCalls) minStreams() int { return minStreamsToShare }

func (submitCalls) request() *writv1.SubmitRequest { return new(writv1.SubmitRequest) }

func (c submitCalls) shed(req *writv1.SubmitRequest, deadline time.Time) error {
	return c.shedFor(req.Tenant, req.GetEntity(), req.GetIdempotencyKey(), deadline)
}

func (c submitCalls) answer(ctx context.Context, req *writv1.SubmitRequest) (proto.Message, error) {
	// Authorize each command, so that a removed token stops working on open streams.
	id, err := c.service.sender(ctx, req)
	if err != nil {
		c.service.NoteRefusal(ctx, writv1.EntityService_SubmitStream_FullMethodName, err)
		return nil, err
	}
	if err := rejectUnknownFields(req.GetControl()); err != nil {
		return nil, err
	}
	req.Control = nil // its timeout is already part of ctx
	return c.service.submitFor(ctx, id, req)
}

func (submitCalls) refusal(err error, tag uint64) proto.Message { return refused(err, tag) }

func (submitCalls) notice(n *writv1.StreamNotice) proto.Message {
	return &writv1.SubmitResponse{Notice: n}
}
