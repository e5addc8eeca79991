package gateway

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/api/header"
	"writ/internal/api/route"
	writv1 "writ/proto/writ/v1"
)

// SubmitStream sends many commands. Up to StreamInFlight of them are in progress
// at once, in no order, even those for one entity: a client that needs an order
// waits for the answer. Each answer carries its request's tag; a refusal or a
// rejection stands in it, also for a request that does not decode. The stream itself
// fails with its connection, or with a message over Limits.Message, which gRPC refuses
// to read.
//
// When the client has closed its side, the stream ends after the last answer.
func (s *EntityService) SubmitStream(stream grpc.BidiStreamingServer[writv1.SubmitRequest, writv1.SubmitResponse]) error {
	ctx := stream.Context()
	id, err := s.credentials.Authenticate(ctx)
	if err != nil {
		return s.status(err)
	}
	for _, name := range []string{header.Key, header.KeyBytes} {
		if len(metadata.ValueFromIncomingContext(ctx, name)) > 0 {
			return s.status(entity.Errorf(entity.Invalid,
				"a stream carries many commands: set idempotency_key in each of them instead of the metadata %s", name))
		}
	}
	return serveStream(stream, submitCalls{s, id.Tenant}, s.limits, s.stopping, s.log)
}

// submitCalls are the commands on the stream of a client.
type submitCalls struct {
	service *EntityService
	tenant  string // when the stream began: for routes alone
}

func (submitCalls) request() *writv1.SubmitRequest { return new(writv1.SubmitRequest) }

func (c submitCalls) answer(ctx context.Context, req *writv1.SubmitRequest) (proto.Message, error) {
	// For each command: a token that is withdrawn must not live on in its streams.
	id, err := c.service.sender(ctx, req)
	if err != nil {
		c.service.NoteRefusal(ctx, writv1.EntityService_SubmitStream_FullMethodName, err)
		return nil, err
	}
	if err := rejectUnknownFields(req.GetControl()); err != nil {
		return nil, err
	}
	req.Control = nil // it is in ctx now
	return c.service.submit(ctx, id.Tenant, id.Caller(), req)
}

func (c submitCalls) routesStale() <-chan struct{} {
	if router, ok := c.service.forwarder.(*route.Router); ok {
		return router.Changed()
	}
	return nil
}

func (submitCalls) refusal(err error, tag uint64) proto.Message { return refused(err, tag) }

func (submitCalls) notice(n *writv1.StreamNotice) proto.Message {
	return &writv1.SubmitResponse{Notice: n}
}

func (c submitCalls) routes() *writv1.Routes {
	router, ok := c.service.forwarder.(*route.Router)
	if !ok {
		return nil
	}
	return router.Routes(c.tenant)
}
