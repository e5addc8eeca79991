package actors

import (
	"context"

	"writ/actors/internal/relay"
	nodev1 "writ/proto/writ/node/v1"
)

// Deliver is DeliverBatch for one lane.
func (r *Runtime) Deliver(ctx context.Context, lane *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) {
	return relay.DeliverOne(ctx, r, lane)
}

// ReplyWaits is the number of calls that wait for a deferred reply.
func (r *Runtime) ReplyWaits() int64 { return r.node.ReplyWaitCount() }

// Actors counts the live actors of all shards.
func (r *Runtime) Actors() int { return r.system.Actors() }
