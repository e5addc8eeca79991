package gateway_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"writ/base/model"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

// DeliverBatch ends at the first lane that fails.
func (h *fakeHost) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered route.Answered) error {
	for i, lane := range req.GetLanes() {
		answer, err := h.Deliver(ctx, lane)
		if err != nil {
			return err
		}
		answered(i, answer, nil)
	}
	return nil
}

// unevenHost answers by a lane's sequence: 1 when it is let, 2 with trouble, 3 at once.
type unevenHost struct {
	route.Executor
	let   chan struct{}
	sizes chan int // of batches
}

func (h unevenHost) DeliverBatch(_ context.Context, req *nodev1.DeliverBatchRequest, answered route.Answered) error {
	h.sizes <- len(req.GetLanes())
	for i, lane := range slices.Backward(req.GetLanes()) {
		n := lane.GetRows()[0].GetLaneSequence()
		if n == 2 {
			answered(i, nil, model.Errorf(model.NotExecuted, "not now").Retry(time.Minute))
			continue
		}
		if n == 1 {
			<-h.let
		}
		answered(i, &nodev1.DeliverResponse{Applied: n}, nil)
	}
	return nil
}

// A batch finds the leader, and its lanes are answered one by one.
func TestEachLaneHasItsAnswer(t *testing.T) {
	t.Parallel()
	leader := unevenHost{let: make(chan struct{}), sizes: make(chan int, 3)}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(0), "n2": fails(pointsTo("n3")), "n3": leader}, leader: "n2", grace: time.Hour})
	router := c.routers["n1"]
	req := &nodev1.DeliverBatchRequest{Lanes: []*nodev1.DeliverRequest{batch(), batch(), batch()}}
	for i, lane := range req.GetLanes() {
		lane.Rows[0].LaneSequence = uint64(i + 1)
	}
	answers := 0
	must(t, router.DeliverBatch(ctx(t), req, func(lane int, answer *nodev1.DeliverResponse, err error) {
		good := err == nil && answer.GetApplied() == uint64(lane+1)
		if e, ok := errors.AsType[*model.Error](err); lane == 1 {
			good = ok && e.Message == "not now" && e.RetryAfter == time.Minute
		}
		if !good {
			t.Errorf("lane %d: %v, %v", lane, answer, err)
		}
		answers++
		if answers == 2 {
			close(leader.let)
		}
	}))
	if got := <-leader.sizes; answers != 3 || got != 3 {
		t.Errorf("%d answers, %d lanes in a call, want 3 of each", answers, got)
	}
}

// deliver is DeliverBatch for one lane.
func deliver(ctx context.Context, r *route.Router, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, laneStatus error) {
	req := &nodev1.DeliverBatchRequest{Lanes: []*nodev1.DeliverRequest{lane}}
	err := r.DeliverBatch(ctx, req, func(_ int, a *nodev1.DeliverResponse, err error) { answer, laneStatus = a, err })
	return answer, cmp.Or(laneStatus, err)
}

// deliverTo sends rows of one lane to a node, as a batch of one.
func deliverTo(ctx context.Context, p *route.Peers, node string, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, laneStatus error) {
	batch := &nodev1.DeliverBatchRequest{ClusterId: lane.GetClusterId(), Shard: lane.GetShard(), Lanes: []*nodev1.DeliverRequest{lane}}
	err := p.DeliverBatch(ctx, node, batch, func(_ int, a *nodev1.DeliverResponse, err error) { answer, laneStatus = a, err })
	return answer, cmp.Or(laneStatus, err)
}
