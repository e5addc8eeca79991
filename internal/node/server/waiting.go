package server

import (
	"context"

	"writ/actors/apps/schema"
	nodev1 "writ/proto/writ/node/v1"
)

// CountWaiting implements gateway.Control.
func (c control) CountWaiting(ctx context.Context, req *nodev1.CountWaitingRequest) (*nodev1.CountWaitingResponse, error) {
	store, err := c.ledStore(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	var counted schema.Cluster
	err = countTimers(ctx, store, c.node.Clocks.ClusterTime().UnixNano(), func(group *nodev1.TimerInfo) error {
		counted.AddWaiting([]*nodev1.TimerInfo{group}, nil)
		return nil
	})
	if err != nil {
		return nil, err
	}
	events := 0
	err = c.lanes(req.GetShard(), store).Outbox(&nodev1.ListOutboxRequest{Limit: maxListed}, func(event *nodev1.OutboxRow) error {
		events++
		counted.AddWaiting(nil, []*nodev1.OutboxRow{event})
		return ctx.Err()
	})
	res := &nodev1.CountWaitingResponse{Counts: counted.Waiting()}
	if events == maxListed {
		res.EventLimit = maxListed
	}
	return res, err
}
