package bulk

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// arrivals checks whether an entity's events have been applied at their destination. A command's reply does
// not show that, because it is sent as soon as the command's own entity has committed.
type arrivals struct {
	cluster *adminclient.Cluster
	conn    *adminclient.Conn
	asking  chan struct{} // semaphore that limits concurrent requests

	// denied caches the error with which the cluster has refused to show lanes to the caller, so that no
	// further requests are made.
	denied atomic.Pointer[error]
	// guessed is set once a wait has lasted a fixed time, because its lane could not be checked.
	guessed atomic.Bool
}

const (
	arrivalsAsked = 16
	// arrivalsPause is the delay before the first check of whether events have arrived. An earlier check
	// would rarely succeed. The delay doubles after each check, up to maxArrivalsPause.
	arrivalsPause    = 8 * time.Millisecond
	maxArrivalsPause = 250 * time.Millisecond
	// arrivalsGrace is how long to wait for events if the caller lacks permission to check whether they have
	// arrived. Delivery usually takes a few milliseconds.
	arrivalsGrace = 200 * time.Millisecond
)

func newArrivals(c *adminclient.Cluster) *arrivals {
	return &arrivals{cluster: c, conn: c.Conn(adminclient.HasShards), asking: make(chan struct{}, arrivalsAsked)}
}

// await waits until all events from one entity to another have been applied. It returns false
// if ctx ends first, or if the lane is parked or paused.
func (a *arrivals) await(ctx context.Context, from, to [2]string) bool {
	tenant, err := a.tenant(ctx)
	if err != nil {
		return false
	}
	ref := func(e [2]string) *recordv1.Ref { return &recordv1.Ref{Tenant: tenant, Kind: e[0], Id: e[1]} }
	lane := &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: ref(from), Destination: ref(to)}, Limit: 1}
	delays := backoff.ExponentialBackOff{InitialInterval: arrivalsPause, Multiplier: 2, MaxInterval: maxArrivalsPause}
	for {
		if !syncutil.Sleep(ctx, delays.NextBackOff()) {
			return false
		}
		res, err := a.ask(ctx, lane)
		switch code := status.Code(err); {
		case err == nil && res.Applied != nil && res.GetApplied() >= res.GetLane().GetLane().GetNumbered():
			return true
		case err == nil && res.GetLane().GetLane().GetStatus() != recordv1.Lane_ACTIVE:
			return false
		case code == codes.InvalidArgument: // the lane does not exist, so no event was sent
			return true
		case code == codes.PermissionDenied, code == codes.Unauthenticated, code == codes.Unimplemented:
			// The token may not view lanes, or the node does not support that. Wait for a fixed time instead
			// of checking.
			a.guessed.Store(true)
			return syncutil.Sleep(ctx, arrivalsGrace)
		}
	}
}

// tenant returns the tenant that the commands are sent for. It may have to ask the cluster, so it acquires
// the semaphore a.asking, which limits concurrent requests.
func (a *arrivals) tenant(ctx context.Context) (string, error) {
	select {
	case a.asking <- struct{}{}:
		defer func() { <-a.asking }()
		return a.cluster.TenantOr(ctx, a.cluster.Tenant)
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (a *arrivals) ask(ctx context.Context, lane *nodev1.ShowLaneRequest) (*nodev1.ShowLaneResponse, error) {
	select {
	case a.asking <- struct{}{}:
		defer func() { <-a.asking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := a.denied.Load(); err != nil {
		return nil, *err
	}
	err := a.conn.Connect(ctx)
	if err == nil {
		return nodev1.NewAdminServiceClient(a.conn).ShowLane(ctx, lane)
	}
	if !adminclient.Unreachable(err) && ctx.Err() == nil {
		a.denied.Store(&err)
	}
	return nil, err
}
