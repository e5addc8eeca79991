package gateway

import (
	"context"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// forwardService serves the streams on which other nodes forward commands and reads.
type forwardService struct {
	nodev1.UnimplementedForwardServiceServer
	node     *NodeService
	secret   *auth.NodeSecret
	stopping <-chan struct{}
}

// ForwardStream answers each call as [NodeService.Forward] does.
func (s forwardService) ForwardStream(stream nodev1.ForwardService_ForwardStreamServer) error {
	return serveStream(stream, s, s.node.cfg.Limits, s.stopping, s.node.cfg.Logger)
}

func (forwardService) request() *nodev1.ForwardStreamRequest { return new(nodev1.ForwardStreamRequest) }

func (forwardService) minStreams() int { return minStreamsToShare }

func (s forwardService) shed(req *nodev1.ForwardStreamRequest, deadline time.Time) error {
	ref, err := route.CallRef(req.GetCall())
	if err != nil {
		return err
	}
	return s.node.gate.Shed(gate.Call{Ref: ref, Key: gate.KeyOf(req.GetCall())}, deadline)
}

func (s forwardService) answer(ctx context.Context, req *nodev1.ForwardStreamRequest) (proto.Message, error) {
	// Check the sending node's secret on each call, not only when the stream opens. The secret comes from a
	// gossip key, and removing that key must also take effect on open streams.
	if s.secret.Check(ctx) != nil {
		return nil, model.Errorf(model.NotExecuted, "the gossip key of the node that took the call has been removed on the leader: see \"writ security status\"")
	}
	answer, err := s.node.Forward(ctx, req.GetCall())
	return &nodev1.ForwardStreamResponse{Tag: req.GetTag(), Answer: answer, Error: status.Convert(err).Proto()}, nil
}

func (forwardService) refusal(err error, tag uint64) proto.Message {
	return &nodev1.ForwardStreamResponse{Tag: tag, Error: rpc.ErrorProto(err)}
}

func (forwardService) notice(n *writv1.StreamNotice) proto.Message {
	return &nodev1.ForwardStreamResponse{Notice: n}
}

func (forwardService) routes() *writv1.Routes { return nil }

func (forwardService) routesStale() <-chan struct{} { return nil }
