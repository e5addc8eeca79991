package route

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// forwardStream is the stream on which this node forwards commands or reads to one other node.
type forwardStream = rpc.Mux[*nodev1.ForwardRequest, *nodev1.ForwardStreamResponse]

func newForwardStream(conn *grpc.ClientConn) *forwardStream {
	return rpc.NewMux(rpc.MuxConfig[*nodev1.ForwardRequest, *nodev1.ForwardStreamResponse]{
		Open: func(ctx context.Context) (grpc.ClientStream, error) {
			return nodev1.NewForwardServiceClient(conn).ForwardStream(ctx)
		},
		Wrap: func(req *nodev1.ForwardRequest, tag uint64, control *writv1.StreamControl) proto.Message {
			return &nodev1.ForwardStreamRequest{Tag: tag, Control: control, Call: req}
		},
		New: func() *nodev1.ForwardStreamResponse { return new(nodev1.ForwardStreamResponse) },
	})
}

// Forward sends a client's call to a node. Commands share a stream. Reads share another, on a connection of their
// own, so that large or waiting reads delay no command.
func (p *Peers) Forward(ctx context.Context, node string, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	resp, err := p.forward(ctx, node, req)
	p.large.Note(req.GetRead(), resp.GetRead())
	return resp, retryIfDenied(node, err)
}

// retryIfDenied turns another node's DENIED into NOT_EXECUTED. The client's call was authorized before it
// was forwarded, so the refusal concerns this node's own key or certificate, for example while they are
// rotated. A retry may succeed, and DENIED would make the client give up.
func retryIfDenied(node string, err error) error {
	if e, ok := errors.AsType[*model.Error](err); ok && e.Reason == model.Denied {
		return model.Errorf(model.NotExecuted, "node %s refuses the calls of this node: %s", node, e.Message)
	}
	return err
}

func (p *Peers) forward(ctx context.Context, node string, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	class, shares := commands, req.GetSubmit() != nil
	if read := req.GetRead(); read != nil {
		class, shares = reads, !p.large.Likely(read)
	}
	if !shares {
		return invoke(ctx, p.pool, node, class, req, nodev1.NodeServiceClient.Forward)
	}
	l, err := p.pool.acquire(node, class)
	if err != nil {
		return nil, err
	}
	defer p.pool.release(l)
	if resp, sendStatus, err := l.stream.Call(ctx, req); sendStatus == rpc.Sent && (class != reads || !rpc.IsTooLarge(resp.GetError())) {
		if resp.GetError() != nil {
			err = status.ErrorProto(resp.GetError())
		}
		return resp.GetAnswer(), rpc.FromStatus(ctx, err, true)
	}
	resp, err := invoke(ctx, p.pool, node, class, req, nodev1.NodeServiceClient.Forward)
	// An overloaded node needs the stream most, because calls on it cost less.
	if err == nil || model.ReasonOf(err) == model.Overloaded {
		l.stream.Prepare()
	}
	return resp, err
}
