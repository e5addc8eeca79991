package adminclient

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/sharding/shardmap"
)

// splitsWhileListing is a cluster of one shard. It and its first child are each sealed after
// they have sent three lanes.
type splitsWhileListing struct {
	nodev1.AdminServiceClient
	ids []string
}

type laneStream struct {
	grpc.ClientStream
	lanes []*nodev1.LaneInfo
	end   error
}

func (s *laneStream) Recv() (lane *nodev1.LaneInfo, err error) {
	if len(s.lanes) == 0 {
		return nil, s.end
	}
	lane, s.lanes = s.lanes[0], s.lanes[1:]
	return lane, nil
}

func (splitsWhileListing) Status(context.Context, *nodev1.StatusRequest, ...grpc.CallOption) (*nodev1.StatusResponse, error) {
	return &nodev1.StatusResponse{Meta: &nodev1.MetaState{Shards: []*nodev1.ShardPlacement{{}}}}, nil
}

func (c splitsWhileListing) ListLanes(_ context.Context, req *nodev1.ListLanesRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[nodev1.LaneInfo], error) {
	s := &laneStream{end: io.EOF}
	for _, id := range c.ids {
		if id > req.GetAfter().GetSource().GetId() && shardmap.Owns(1, req.GetShard(), model.RefOf(ref(id))) {
			s.lanes = append(s.lanes, &nodev1.LaneInfo{Source: ref(id)})
		}
	}
	if req.GetShard() < 2 {
		s.lanes, s.end = s.lanes[:3], rpc.ToStatus(model.ErrSealed(req.GetShard()))
	}
	return s, nil
}

func TestEachLaneOnceThoughItsShardSplits(t *testing.T) {
	t.Parallel()
	var cluster splitsWhileListing
	for i := range 40 {
		cluster.ids = append(cluster.ids, fmt.Sprintf("%02d", i))
	}
	var got []string
	err := EachLane(t.Context(), cluster, &nodev1.ListLanesRequest{}, func(l Lane) error {
		got = append(got, l.Info.GetSource().GetId())
		return nil
	})
	slices.Sort(got)
	if err != nil || !slices.Equal(got, cluster.ids) {
		t.Errorf("%v, %v", got, err)
	}
}

// olderLedger is a sink that still has the call for the fifth event of a lane.
type olderLedger struct{ nodev1.AdminServiceClient }

func (olderLedger) Inspect(context.Context, *nodev1.InspectRequest, ...grpc.CallOption) (*nodev1.InspectResponse, error) {
	call := &sinkv1.Call{SourceKind: ref("a").GetKind(), SourceId: "a", LaneSequence: 5}
	return &nodev1.InspectResponse{Ledger: &sinkv1.Ledger{Pending: []*sinkv1.Call{call}}}, nil
}

func TestCallOfAnAcknowledgedEventIsNotPending(t *testing.T) {
	t.Parallel()
	for confirmed, want := range map[uint64]bool{4: true, 5: false} {
		lane := Lane{Info: &nodev1.LaneInfo{Source: ref("a"), Lane: &recordv1.Lane{Confirmed: confirmed}}}
		if call, _, err := Calls(t.Context(), olderLedger{}, lane); err != nil || (call != nil) != want {
			t.Errorf("with %d events acknowledged: %v, %v", confirmed, call, err)
		}
	}
}

func ref(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "default", Kind: "account", Id: id} }
