package gateway

import (
	"cmp"
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// Deliver is DeliverBatch for one lane.
func (r *Router) Deliver(ctx context.Context, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, trouble error) {
	req := &nodev1.DeliverBatchRequest{Lanes: []*nodev1.DeliverRequest{lane}}
	err := r.DeliverBatch(ctx, req, func(_ int, a *nodev1.DeliverResponse, err error) { answer, trouble = a, err })
	return answer, cmp.Or(trouble, err)
}

// Deliver hands rows of one lane to a node, as a batch of one.
func (p *Peers) Deliver(ctx context.Context, node string, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, trouble error) {
	batch := &nodev1.DeliverBatchRequest{ClusterId: lane.GetClusterId(), Shard: lane.GetShard(), Lanes: []*nodev1.DeliverRequest{lane}}
	err := p.DeliverBatch(ctx, node, batch, func(_ int, a *nodev1.DeliverResponse, err error) { answer, trouble = a, err })
	return answer, cmp.Or(trouble, err)
}
