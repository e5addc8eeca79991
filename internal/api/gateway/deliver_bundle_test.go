package gateway_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// batchFor has one lane to an entity of the shard.
func batchFor(shard uint32) *nodev1.DeliverBatchRequest {
	lane := batch()
	for i, to := 0, lane.GetRows()[0].GetDestination(); sharding.Unsplit(shards).Locate(model.Ref{Tenant: to.Tenant, Kind: to.Kind, ID: to.Id}) != shard; i++ {
		to.Id = fmt.Sprint(i)
	}
	return &nodev1.DeliverBatchRequest{Shard: shard, Lanes: []*nodev1.DeliverRequest{lane}}
}

// The shards of the batches in the test.
const (
	served = iota
	moved
	overloaded
	frozen
	panicking
	outcomes
)

// scriptedHost treats a batch by its shard, and notes the calls that bring them.
type scriptedHost struct {
	route.Executor
	calls *sync.Map
}

func (h scriptedHost) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered route.Answered) error {
	h.calls.Store(grpc.ServerTransportStreamFromContext(ctx), nil)
	switch req.GetShard() {
	case moved:
		return pointsTo("n3")
	case overloaded:
		return model.Overload("limit", 1, "full")
	case frozen:
		<-ctx.Done()
		return ctx.Err()
	case panicking:
		panic("no")
	}
	answered(0, &nodev1.DeliverResponse{Applied: 2}, nil)
	return nil
}

func TestBatchesOfABundleEndByThemselves(t *testing.T) {
	t.Parallel()
	leader := scriptedHost{calls: &sync.Map{}}
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(1), "n2": leader, "n3": echoes(3)}, leader: "n2", grace: time.Millisecond})
	var batches []*nodev1.DeliverBatchRequest
	for shard := range uint32(outcomes) {
		batches = append(batches, batchFor(shard))
	}
	var mu sync.Mutex
	got, left := [outcomes]string{}, outcomes
	c.routers["n1"].DeliverBundle(ctx(t), "n2", batches,
		func(batch, _ int, answer *nodev1.DeliverResponse, _ error) {
			got[batch] = fmt.Sprint("n", answer.GetApplied())
		},
		func(batch int, err error) {
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				got[batch] += string(model.ReasonOf(err))
			}
			left--
			if left == 1 { // the frozen one has held up no other
				c.table.lead("n3", 2)
				c.routers["n1"].Wake()
			}
		})
	unknown := string(model.OutcomeUnknown)
	if want := [outcomes]string{served: "n2", moved: "n3", overloaded: string(model.Overloaded), frozen: unknown, panicking: unknown}; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	calls := 0
	for range leader.calls.Range {
		calls++
	}
	if calls != 1 {
		t.Errorf("%d calls to the node", calls)
	}
}
