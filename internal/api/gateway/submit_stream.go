package gateway

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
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
	for _, header := range []string{keyHeader, keyBytesHeader} {
		if len(metadata.ValueFromIncomingContext(ctx, header)) > 0 {
			return s.status(entity.Errorf(entity.Invalid,
				"a stream carries many commands: set idempotency_key in each of them instead of the metadata %s", header))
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
	if err := noUnknownAround(req.GetControl()); err != nil {
		return nil, err
	}
	req.Control = nil // it is in ctx now
	return c.service.submit(ctx, id.Tenant, id.Caller(), req)
}

func (c submitCalls) routesStale() <-chan struct{} {
	if router, ok := c.service.forwarder.(*Router); ok {
		return router.wakeup()
	}
	return nil
}

func (submitCalls) refusal(err error, tag uint64) proto.Message { return refused(err, tag) }

func (submitCalls) notice(n *writv1.StreamNotice) proto.Message {
	return &writv1.SubmitResponse{Notice: n}
}

func (c submitCalls) routes() *writv1.Routes {
	router, ok := c.service.forwarder.(*Router)
	if !ok {
		return nil
	}
	// Clients divide the hashes evenly among the entries, so a shard has one for each of the
	// narrowest ranges that it covers.
	shards := router.cfg.Table.Map()
	depth := shards.Depth()
	leaders := make([]string, 0, int(shards.Tree())<<depth)
	for _, shard := range shards.Shards() {
		leader, _ := router.cfg.Table.Leader(shard)
		for range 1 << (depth - shards.Tree().Depth(shard)) {
			leaders = append(leaders, leader)
		}
	}
	return &writv1.Routes{Node: router.cfg.Node, Tenant: c.tenant, Leaders: leaders}
}
