package route

import (
	"context"
	"sync"

	"google.golang.org/grpc/status"

	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// A bundle carries, in one call, the batches for several shards that one node leads. That call is only the
// first attempt for each batch. If the node refuses a batch or no longer leads its shard, that batch is
// retried on its own.

// LeaderOf returns the node that is believed to lead a shard, or "" if none is known.
func (r *Router) LeaderOf(shard uint32) string {
	node, _ := r.cfg.Table.Leader(shard)
	return node
}

// DeliverBundle delivers several batches concurrently, each as [Router.DeliverBatch] would. Each batch must
// name its shard. DeliverBundle calls the callback "ended" once for each batch, and returns when all batches have finished.
func (r *Router) DeliverBundle(ctx context.Context, node string, batches []*nodev1.DeliverBatchRequest,
	answered func(batch, lane int, answer *nodev1.DeliverResponse, err error), ended func(batch int, err error),
) {
	var call, each sync.WaitGroup
	defer call.Wait()
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, parts := &nodev1.DeliverBatchRequest{}, []*bundled(nil)
	for i, batch := range batches {
		var part *bundled
		if leader, term := r.cfg.Table.Leader(batch.GetShard()); leader == node && node != r.cfg.Node {
			part = &bundled{node: node, shard: batch.GetShard(), lanes: len(batch.GetLanes())}
			part.answers = make(chan *nodev1.LaneAnswer, part.lanes+1)
			parts = append(parts, part)
			req.Bundle = append(req.Bundle, &nodev1.DeliverBatchRequest{ClusterId: r.cfg.ClusterID(), Shard: part.shard, TermHint: term, Lanes: batch.GetLanes()})
		}
		each.Go(func() {
			ended(i, r.deliverBatch(ctx, batch, func(lane int, answer *nodev1.DeliverResponse, err error) { answered(i, lane, answer, err) }, part))
		})
	}
	if len(parts) > 0 {
		call.Go(func() { r.cfg.Peers.deliverBundle(callCtx, node, req, parts) })
	}
	each.Wait()
}

// bundled is a batch that was sent as part of a bundle.
type bundled struct {
	node    string
	shard   uint32
	lanes   int
	answers chan *nodev1.LaneAnswer // buffered for all answers; closed when the call has ended
	err     error                   // the call's error; set before answers is closed
}

// await passes each lane's answer to the given callback as it arrives. When the batch has ended, it returns
// the error of the batch as a whole, or nil.
func (b *bundled) await(ctx context.Context, answered Answered) error {
	for {
		select {
		case a, ok := <-b.answers:
			switch {
			case !ok:
				return b.err
			case a.GetEnd():
				return laneError(ctx, a)
			case a.GetLane() < uint32(b.lanes):
				answered(int(a.GetLane()), a.GetAnswer(), laneError(ctx, a))
			}
		case <-ctx.Done():
			return rpc.FromStatus(ctx, status.FromContextError(ctx.Err()).Err(), true)
		}
	}
}

func (p *Peers) deliverBundle(ctx context.Context, node string, req *nodev1.DeliverBatchRequest, parts []*bundled) {
	err := p.deliver(ctx, node, req, func(a *nodev1.LaneAnswer) {
		if a.GetBatch() < uint32(len(parts)) {
			select {
			case parts[a.GetBatch()].answers <- a:
			default: // drop answers beyond the number of lanes
			}
		}
	})
	for _, part := range parts {
		part.err = err
		close(part.answers)
	}
}
