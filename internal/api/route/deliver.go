package route

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// Answered is a callback that receives the answer or the transient error for one lane of a batch, identified
// by its index. It is never called concurrently, or after the delivery call has returned. If the delivery
// call returns an error, that error applies to all lanes without an answer. If a batch is tried at several
// nodes, a lane may get several answers, all of which are valid.
type Answered = func(lane int, answer *nodev1.DeliverResponse, err error)

// DeliverBatch sends the events of many lanes to the leader of their destinations' shard. It does not wait
// for a leader, because the relay retries.
func (r *Router) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered Answered) error {
	return r.deliverBatch(ctx, req, answered, nil)
}

// deliverBatch implements DeliverBatch. sentInBundle is non-nil if the batch has already been sent in a
// bundle. The first attempt then waits for the bundle's answers instead of sending the batch again.
func (r *Router) deliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered Answered, sentInBundle *bundled) error {
	ref, err := BatchRef(req)
	if err != nil {
		return err
	}
	_, err = toLeader(ctx, r, ref, 0, func(ctx context.Context, at candidate) (none struct{}, _ error) {
		if first := sentInBundle; first != nil && first.node == at.node && first.shard == at.shard {
			sentInBundle = nil
			return none, first.await(ctx, answered)
		}
		own := &nodev1.DeliverBatchRequest{ClusterId: r.cfg.ClusterID(), Shard: at.shard, TermHint: at.term, Lanes: req.GetLanes()}
		if at.node == r.cfg.Node {
			return none, r.cfg.Executor.DeliverBatch(ctx, own, answered)
		}
		return none, r.cfg.Peers.DeliverBatch(ctx, at.node, own, answered)
	})
	return err
}

// DeliverBatch sends a batch to a node.
func (p *Peers) DeliverBatch(ctx context.Context, node string, req *nodev1.DeliverBatchRequest, answered Answered) error {
	return p.deliver(ctx, node, req, func(a *nodev1.LaneAnswer) {
		if a.GetLane() < uint32(len(req.GetLanes())) {
			answered(int(a.GetLane()), a.GetAnswer(), laneError(ctx, a))
		}
	})
}

func laneError(ctx context.Context, a *nodev1.LaneAnswer) error {
	return rpc.FromStatus(ctx, status.ErrorProto(a.GetTrouble()), true)
}

func (p *Peers) deliver(ctx context.Context, node string, req *nodev1.DeliverBatchRequest, take func(*nodev1.LaneAnswer)) error {
	_, err := invoke(ctx, p.pool, node, events, req,
		func(c nodev1.NodeServiceClient, ctx context.Context, req *nodev1.DeliverBatchRequest, _ ...grpc.CallOption) (*struct{}, error) {
			stream, err := c.DeliverBatch(ctx, req)
			for err == nil {
				var resp *nodev1.DeliverBatchResponse
				resp, err = stream.Recv()
				for _, a := range resp.GetAnswers() {
					take(a)
				}
			}
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return nil, err
		})
	return retryIfDenied(node, err)
}

// BatchRef returns the destination of a batch's first event, by which the batch is routed. The node that
// executes the batch checks the other destinations.
func BatchRef(req *nodev1.DeliverBatchRequest) (model.Ref, error) {
	if len(req.GetLanes()) == 0 || len(req.GetLanes()[0].GetRows()) == 0 {
		return model.Ref{}, model.Errorf(model.Invalid, "the batch holds no events")
	}
	to := req.GetLanes()[0].GetRows()[0].GetDestination()
	if to == nil {
		return model.Ref{}, model.Errorf(model.Invalid, "the first event names no destination")
	}
	return model.Ref{Tenant: to.GetTenant(), Kind: to.GetKind(), ID: to.GetId()}, nil
}
