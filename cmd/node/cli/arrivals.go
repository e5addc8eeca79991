package cli

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// arrivals asks whether what one entity has sent to another has got there: the answer
// to a command tells only what has happened to its own entity.
type arrivals struct {
	target *target
	asking chan struct{} // has room for as many questions as may be open at once

	mu    sync.Mutex
	admin nodev1.AdminServiceClient // nil: not connected
	shut  func()
	// denied is why the caller may not ask.
	denied error
}

const (
	arrivalsAsked = 16
	// arrivalsPause comes before the first question, which would seldom get a good answer
	// sooner. Pauses double up to arrivalsPauseMax.
	arrivalsPause    = 8 * time.Millisecond
	arrivalsPauseMax = 250 * time.Millisecond
	// arrivalsGrace is how long an event is given where nobody can be asked: it takes
	// some milliseconds as a rule.
	arrivalsGrace = 200 * time.Millisecond
)

func newArrivals(t *target) *arrivals {
	return &arrivals{target: t, asking: make(chan struct{}, arrivalsAsked)}
}

// Close ends the connection, if there is one.
func (a *arrivals) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.shut != nil {
		a.shut()
	}
	a.admin, a.shut = nil, nil
}

// await waits until all events from one entity to another have been applied. It is
// false if they were not when ctx ended, or will not be before an operator acts.
func (a *arrivals) await(ctx context.Context, from, to [2]string) bool {
	ref := func(e [2]string) *recordv1.Ref {
		return &recordv1.Ref{Tenant: or(a.target.tenant, gateway.DefaultTenant), Kind: e[0], Id: e[1]}
	}
	lane := &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: ref(from), Destination: ref(to)}, Limit: 1}
	for pause := arrivalsPause; ; pause = min(2*pause, arrivalsPauseMax) {
		if !sleep(ctx, pause) {
			return false
		}
		res, err := a.ask(ctx, lane)
		switch code := status.Code(err); {
		case err == nil && res.Applied != nil && res.GetApplied() >= res.GetLane().GetLane().GetNumbered():
			return true
		case err == nil && res.GetLane().GetLane().GetStatus() != recordv1.Lane_ACTIVE:
			return false
		case code == codes.InvalidArgument && a.target.Token == "": // there is no lane: nothing was sent
			return true
		case code == codes.InvalidArgument, code == codes.PermissionDenied, code == codes.Unauthenticated, code == codes.Unimplemented:
			return sleep(ctx, arrivalsGrace) // an operator of another tenant, or none
		}
	}
}

func (a *arrivals) ask(ctx context.Context, lane *nodev1.ShowLaneRequest) (*nodev1.ShowLaneResponse, error) {
	select {
	case a.asking <- struct{}{}:
		defer func() { <-a.asking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	admin, err := a.connected(ctx)
	if err != nil {
		return nil, err
	}
	res, err := admin.ShowLane(ctx, lane)
	if err != nil && silent(err) {
		a.Close() // another node may answer
	}
	return res, err
}

func (a *arrivals) connected(ctx context.Context) (nodev1.AdminServiceClient, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.admin != nil || a.denied != nil {
		return a.admin, a.denied
	}
	admin, shut, err := a.target.admin(ctx)
	switch {
	case err == nil:
		a.admin, a.shut = admin, shut
	case !silent(err):
		a.denied = err
	}
	return admin, err
}

// sleep waits, and is false if ctx ends before.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
