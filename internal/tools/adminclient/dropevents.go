package adminclient

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	droppedLanes = 32 // at once
	dropTimeout  = 30 * time.Second
	// holdDelay gives the other nodes time to learn of a paused destination.
	holdDelay  = time.Second
	dropReason = "its tenant is being removed"
)

// DropEvents skips the events of a tenant that are waiting now, and returns their number. Meanwhile it pauses
// their destinations for that tenant, because each skip restarts a lane. If a lane fails, the others go on.
func DropEvents(ctx context.Context, admin nodev1.AdminServiceClient, tenant string) (_ uint64, err error) {
	var dropped atomic.Uint64
	var lanes errgroup.Group
	lanes.SetLimit(droppedLanes)
	held := map[string]*nodev1.PausedDestination{}
	err = EachLane(ctx, admin, &nodev1.ListLanesRequest{Filter: &nodev1.LaneFilter{Tenant: tenant}}, func(l Lane) error {
		if kind := l.Info.GetDestination().GetKind(); held[kind] == nil && l.Waiting() > 0 {
			held[kind] = &nodev1.PausedDestination{Tenant: tenant, Kind: kind, Reason: dropReason}
			if _, err := hold(ctx, admin, held[kind], false); err != nil {
				return err
			}
			syncutil.Sleep(ctx, holdDelay)
		}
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	for _, to := range held {
		_, failure := hold(ctx, admin, to, true)
		err = cmp.Or(err, failure)
	}
	return dropped.Load(), err
}

// hold pauses or resumes a destination, and returns all that are paused then.
func hold(ctx context.Context, admin nodev1.AdminServiceClient, to *nodev1.PausedDestination, resume bool) ([]*nodev1.PausedDestination, error) {
	res, err := admin.PauseDestination(ctx, &nodev1.PauseDestinationRequest{Destination: to, Resume: resume})
	if status.Code(err) == codes.InvalidArgument { // the kind is not defined, so nothing reaches it
		return nil, nil
	}
	return res.GetPaused(), err
}

// dropFirst skips a lane's first event, and waits until it has left the lane.
func dropFirst(ctx context.Context, admin nodev1.AdminServiceClient, l *Lane) error {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	apply := func(action nodev1.ChangeLaneRequest_Verb) (err error) {
		if c := (Change{Action: action, Because: dropReason}); c.Fits(*l) {
			_, err = c.Apply(ctx, admin, l)
		}
		return err
	}
	first := l.Info.GetLane().GetConfirmed() + 1
	if err := apply(nodev1.ChangeLaneRequest_PAUSE); err != nil {
		return err
	}
	err := apply(nodev1.ChangeLaneRequest_SKIP)
	// An event that has been applied cannot be skipped, and leaves the lane when that restarts. After any other
	// failure the lane stays stopped, so that a call with an unknown outcome is not repeated.
	if err == nil || status.Code(err) == codes.InvalidArgument && l.State() != Unknown {
		err = cmp.Or(apply(nodev1.ChangeLaneRequest_RESUME), apply(nodev1.ChangeLaneRequest_REPLAY), err)
	}
	for wait := time.Millisecond; err == nil && l.Info.GetLane().GetConfirmed() < first && l.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE; wait *= 2 {
		syncutil.Sleep(ctx, wait)
		var res *nodev1.ShowLaneResponse
		if res, err = showLane(ctx, admin, *l); err == nil {
			l.Info = res.GetLane()
		}
	}
	return err
}
