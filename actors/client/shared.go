package client

import (
	"context"
	"math"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// sharedStream carries the commands, or the reads, of all callers to one node.
type sharedStream[Req proto.Message, Resp rpc.MuxResponse] struct {
	*rpc.Mux[Req, Resp]
	fence *epochFence
	// epoch is the cluster's epoch, as far as the client knew when it opened the stream.
	epoch atomic.Pointer[string]
	// token is the one with which the client opened the stream.
	token atomic.Pointer[string]
}

// init prepares the stream for a gRPC method. cfg needs only the functions that depend on the messages.
func (s *sharedStream[Req, Resp]) init(n *nodes, e *endpoint, method string, cfg rpc.MuxConfig[Req, Resp]) {
	cfg.Open = func(ctx context.Context) (grpc.ClientStream, error) {
		s.epoch.Store(n.fence.latest.Load())
		token := n.tokens.Latest()
		s.token.Store(&token)
		// Turn off gRPC's size limits, because one oversized response would make gRPC end the stream for
		// all callers. The method checkReceived checks the size of each response instead.
		return e.conn.NewStream(n.cfg.authorize(ctx, token), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method,
			grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32))
	}
	cfg.Routes = func(routes *writv1.Routes) {
		e.name.Store(&routes.Node)
		n.routes.Store(routes)
	}
	s.Mux, s.fence = rpc.NewMux(cfg), &n.fence
}

// call is like [rpc.Mux.Call]. It replaces a stream that was opened before the client learned of the latest
// restore, because that stream may lead to the cluster that was replaced. It also replaces a stream that has
// another token than the call.
func (s *sharedStream[Req, Resp]) call(ctx context.Context, token, expectedTenant string, req Req) (none Resp, _ rpc.SendStatus, _ error) {
	if own := s.token.Load(); own == nil || *own != token || s.epoch.Load() != s.fence.latest.Load() {
		s.Replace()
		return none, rpc.Declined, nil
	}
	return s.CallExpecting(ctx, expectedTenant, req)
}

func (n *nodes) initStreams(e *endpoint) {
	e.commands.init(n, e, writv1.EntityService_SubmitStream_FullMethodName, rpc.MuxConfig[*writv1.SubmitRequest, *writv1.SubmitResponse]{
		Wrap: func(req *writv1.SubmitRequest, tag uint64, control *writv1.StreamControl) proto.Message {
			if req == nil {
				req = new(writv1.SubmitRequest)
			}
			req.Tag, req.Control = tag, control
			return req
		},
		New: func() *writv1.SubmitResponse { return new(writv1.SubmitResponse) },
	})
	e.reads.init(n, e, writv1.EntityService_ReadStream_FullMethodName, rpc.MuxConfig[*writv1.ReadStreamRequest, *writv1.ReadStreamResponse]{
		Wrap: func(req *writv1.ReadStreamRequest, tag uint64, control *writv1.StreamControl) proto.Message {
			if req == nil {
				req = new(writv1.ReadStreamRequest)
			}
			req.Tag, req.Control = tag, control
			return req
		},
		New: func() *writv1.ReadStreamResponse { return new(writv1.ReadStreamResponse) },
	})
}

// shares reports whether the call can use one of a node's shared streams. It cannot if the caller has attached
// its own gRPC metadata, such as a traceparent or a token.
func (k *call) shares(ctx context.Context) bool {
	if k.command == nil && k.read == nil || k.client.cfg.Unary {
		return false
	}
	_, own := metadata.FromOutgoingContext(ctx)
	return !own
}

// prepareStream opens the stream that later calls of the same sort can share.
func (k *call) prepareStream(node *endpoint) {
	if k.read != nil {
		node.reads.Prepare()
	} else {
		node.commands.Prepare()
	}
}

// onStream makes an attempt on a shared stream. It returns the same error as a unary call would.
func (k *call) onStream(ctx context.Context, node *endpoint) (rpc.SendStatus, error) {
	if k.read != nil {
		return k.readOnStream(ctx, node)
	}
	resp, sendStatus, err := node.commands.call(ctx, k.token, k.expected, k.command)
	// Clear the fields that only a stream uses, because a node refuses them if the retry is a unary call.
	k.command.Tag, k.command.Control = 0, nil
	if sendStatus == rpc.Declined || err != nil {
		return sendStatus, err
	}
	k.tenant = resp.GetTenant()
	if resp.GetRejection() != nil {
		k.replayed = resp.GetReplayed()
		return sendStatus, status.ErrorProto(resp.GetRejection())
	}
	k.outcome = resp
	return sendStatus, k.checkReceived(resp)
}

func (k *call) readOnStream(ctx context.Context, node *endpoint) (rpc.SendStatus, error) {
	if k.client.large.Likely(k.read) {
		return rpc.Declined, nil
	}
	resp, sendStatus, err := node.reads.call(ctx, k.token, k.expected, &writv1.ReadStreamRequest{Read: k.read, Tenant: k.client.cfg.tenant(ctx)})
	if sendStatus == rpc.Declined || err != nil {
		return sendStatus, err
	}
	if rpc.IsTooLarge(resp.GetError()) {
		return rpc.Declined, nil
	}
	if resp.GetError() != nil {
		return sendStatus, status.ErrorProto(resp.GetError())
	}
	k.state = resp.GetAnswer()
	return sendStatus, k.checkReceived(k.state)
}

func (k *call) checkReceived(resp proto.Message) error {
	if size, maximum := proto.Size(resp), k.client.cfg.MessageMax; size > maximum {
		return status.Errorf(codes.ResourceExhausted, "received message larger than max (%d vs. %d)", size, maximum)
	}
	return nil
}
