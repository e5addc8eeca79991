package actors

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
)

// Deliver is DeliverBatch for one lane.
func (r *Runtime) Deliver(ctx context.Context, lane *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) {
	return deliverOne(ctx, r, lane)
}
