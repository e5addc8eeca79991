package gateway

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// ReadStream answers many reads, under the rules of [EntityService.SubmitStream].
func (s *EntityService) ReadStream(stream grpc.BidiStreamingServer[writv1.ReadStreamRequest, writv1.ReadStreamResponse]) error {
	id, err := s.credentials.Authenticate(stream.Context())
	if err != nil {
		return s.status(err)
	}
	return serveStream(stream, readCalls{clientStream{s, id.Tenant}}, s.limits, s.stopping, s.log)
}

// readCalls is the streamCalls implementation for ReadStream.
type readCalls struct{ clientStream }

func (readCalls) request() *writv1.ReadStreamRequest { return new(writv1.ReadStreamRequest) }

// minStreams is higher than for commands, because this is the second shared stream of a connection.
func (readCalls) minStreams() int { return 4 * minStreamsToShare }

func (c readCalls) shed(req *writv1.ReadStreamRequest, deadline time.Time) error {
	return c.shedFor(req.Tenant, req.GetRead().GetEntity(), "", deadline)
}

func (c readCalls) answer(ctx context.Context, req *writv1.ReadStreamRequest) (proto.Message, error) {
	if err := rejectUnknownFields(req, req.GetControl()); err != nil {
		return nil, err
	}
	if req.GetRead() == nil {
		return nil, model.Errorf(model.Invalid, "the message holds no read: set its field \"read\"")
	}
	// Each read is authorized, so a removed token stops working on open streams.
	var answer *writv1.ReadResponse
	id, err := c.service.identify(ctx, req.Tenant, req.GetControl())
	if err == nil {
		answer, err = c.service.read(ctx, id, req.GetRead())
	}
	if err != nil {
		c.service.NoteRefusal(ctx, writv1.EntityService_ReadStream_FullMethodName, err)
		return nil, err
	}
	return &writv1.ReadStreamResponse{Tag: req.GetTag(), Answer: answer}, nil
}

// dropLargeRead replaces the answer in a read's response with an error, if it is too large for its stream. On a
// shared stream it would delay other callers, and above the limit on messages gRPC would end the stream.
func dropLargeRead(resp proto.Message, shared bool, limit int) {
	switch r := resp.(type) {
	case *writv1.ReadStreamResponse:
		if shared && rpc.IsLargeRead(r.GetAnswer()) || !shared && proto.Size(r) > limit {
			r.Answer, r.Error = nil, rpc.TooLarge()
		}
	case *nodev1.ForwardStreamResponse:
		if rpc.IsLargeRead(r.GetAnswer().GetRead()) {
			r.Answer, r.Error = nil, rpc.TooLarge()
		}
	}
}

func (readCalls) refusal(err error, tag uint64) proto.Message {
	return &writv1.ReadStreamResponse{Tag: tag, Error: rpc.ErrorProto(err)}
}

func (readCalls) notice(n *writv1.StreamNotice) proto.Message {
	return &writv1.ReadStreamResponse{Notice: n}
}
