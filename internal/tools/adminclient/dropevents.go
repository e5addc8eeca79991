package adminclient

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/internal/base/util/pause"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	droppedLanes = 32 // at once
	dropTimeout  = 30 * time.Second
)

// DropEvents skips the events of a tenant that are waiting now, and returns their number. An event can still be
// delivered before its turn. If a lane fails, the others go on, and the first error is returned.
func DropEvents(ctx context.Context, admin nodev1.AdminServiceClient, tenant string) (uint64, error) {
	var dropped atomic.Uint64
	var lanes errgroup.Group
	lanes.SetLimit(droppedLanes)
	err := EachLane(ctx, admin, &nodev1.ListLanesRequest{Filter: &nodev1.LaneFilter{Tenant: tenant}}, func(l Lane) error {
		lanes.Go(func() (err error) {
			before := l.Info.GetLane()
			for err == nil && l.Waiting() > 0 && l.Info.GetLane().GetConfirmed() < before.GetNumbered() {
				err = dropFirst(ctx, admin, &l)
			}
			dropped.Add(max(l.Info.GetLane().GetSkipped(), before.GetSkipped()) - before.GetSkipped())
			return err
		})
		return nil
	})
	err = cmp.Or(lanes.Wait(), err)
	return dropped.Load(), err
}

// dropFirst skips a lane's first event, and waits until it has left the lane.
func dropFirst(ctx context.Context, admin nodev1.AdminServiceClient, l *Lane) error {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	apply := func(action nodev1.ChangeLaneRequest_Verb) (err error) {
		if c := (Change{Action: action, Because: "its tenant is being removed"}); c.Fits(*l) {
			_, err = c.Apply(ctx, admin, l)
		}
		return err
	}
	first := l.Info.GetLane().GetConfirmed() + 1
	// Restart the lane even if the skip fails, which it does for an event that has just been applied.
	err := cmp.Or(apply(nodev1.ChangeLaneRequest_PAUSE), apply(nodev1.ChangeLaneRequest_SKIP),
		apply(nodev1.ChangeLaneRequest_RESUME), apply(nodev1.ChangeLaneRequest_REPLAY))
	show := &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: l.Info.GetSource(), Destination: l.Info.GetDestination()}, Limit: 1}
	for wait := time.Millisecond; err == nil && l.Info.GetLane().GetConfirmed() < first && l.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE; wait *= 2 {
		pause.For(ctx, wait)
		var res *nodev1.ShowLaneResponse
		if res, err = admin.ShowLane(ctx, show); err == nil {
			l.Info = res.GetLane()
		}
	}
	return err
}
