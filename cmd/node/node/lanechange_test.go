package node_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// The command line selects lanes by their status, so only the API can ask for a change that does not fit a lane.
func TestLaneChangesMustFitTheLane(t *testing.T) { virtual.Test(t, testLaneChangesMustFitTheLane) }

func testLaneChangesMustFitTheLane(t *testing.T) {
	c := newCluster(t, 1, newActing().conf)
	admin := c.admin()
	ref := func(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "default", Kind: "actor", Id: id} }
	for id, text := range map[string]string{"parked": "no", "paused": "yes"} {
		_, err := c.client().Submit(t.Context(), "actor", id, "k", &testingv1.Act{What: "flood", Bytes: 2, ToKind: "actor", ToId: "b", Text: text}, clientOptions())
		noError(t, err)
	}
	eventually(t, func(ctx context.Context) (*nodev1.LaneInfo, error) {
		stream, err := admin.ListLanes(ctx, &nodev1.ListLanesRequest{Shard: c.shardOf("actor", "parked"), ParkedOnly: true})
		noError(t, err)
		return stream.Recv()
	})
	change := func(id string, verb nodev1.ChangeLaneRequest_Verb, sequence uint64) (*recordv1.Lane, error) {
		res, err := admin.ChangeLane(t.Context(), &nodev1.ChangeLaneRequest{
			Lane: &nodev1.LaneName{Source: ref(id), Destination: ref("b")},
			Verb: verb, Sequence: sequence, Reason: "no" + strings.Repeat("€", 500), // longer than is kept
		})
		return res.GetLane().GetLane(), err
	}
	if l, err := change("paused", nodev1.ChangeLaneRequest_PAUSE, 0); err != nil || l.GetStatus() != recordv1.Lane_PAUSED || l.GetReason() != "no"+strings.Repeat("€", 340) {
		t.Fatalf("pause: %v, %v", l, err)
	}

	for name, err := range map[string]error{
		"resume a parked lane":  second(change("parked", nodev1.ChangeLaneRequest_RESUME, 0)),
		"pause a parked lane":   second(change("parked", nodev1.ChangeLaneRequest_PAUSE, 0)),
		"skip the second row":   second(change("parked", nodev1.ChangeLaneRequest_SKIP, 2)),
		"replay a paused lane":  second(change("paused", nodev1.ChangeLaneRequest_REPLAY, 0)),
		"a lane that is nobody": second(change("nobody", nodev1.ChangeLaneRequest_REPLAY, 0)),
		"no verb":               second(change("parked", nodev1.ChangeLaneRequest_VERB_UNSPECIFIED, 0)),
	} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
	for range 2 { // a skip may be repeated
		if l, err := change("parked", nodev1.ChangeLaneRequest_SKIP, 1); err != nil || l.GetSkipped() != 1 || l.GetStatus() != recordv1.Lane_PARKED {
			t.Fatalf("skip: %v, %v", l, err)
		}
	}
}
