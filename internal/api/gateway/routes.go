package gateway

import (
	"slices"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

const (
	// routesEvery is the least time between two notices of routes on a stream.
	routesEvery = 250 * time.Millisecond
	// routesRepeatMax is the longest pause before a busy stream is told the same routes again.
	routesRepeatMax = 32 * time.Second
)

// routeSource says who leads the shards.
type routeSource interface {
	// routes may be nil.
	routes() *writv1.Routes
	// routesStale is closed when routes may return something else than now.
	routesStale() <-chan struct{}
}

// routeTeller decides when a stream is told the routes: when they have changed. The Go client
// forgets them after a failed attempt on any of its streams, so they are also repeated after a
// failure here, and after pauses that double. Only failed may be called concurrently.
type routeTeller struct {
	leaders      []string // as last told
	stale        <-chan struct{}
	looked, told time.Time
	pause        time.Duration
	forgotten    atomic.Bool
}

func (t *routeTeller) failed(err error) {
	if reason := entity.ReasonOf(err); reason == entity.NotExecuted || reason == entity.Overloaded || reason == entity.OutcomeUnknown {
		t.forgotten.Store(true)
	}
}

// due returns the routes to send now, or nil.
func (t *routeTeller) due(source routeSource) *writv1.Routes {
	if time.Since(t.looked) < routesEvery {
		return nil
	}
	t.looked = time.Now()
	repeat := t.forgotten.Swap(false) || t.looked.Sub(t.told) >= t.pause
	select {
	case <-t.stale:
	default:
		if !repeat {
			return nil
		}
	}
	t.stale = source.routesStale() // first, so that no change is missed
	routes := source.routes()
	switch {
	case !slices.Equal(routes.GetLeaders(), t.leaders):
		t.pause = 2 * routesEvery
	case repeat:
		t.pause = min(2*max(t.pause, routesEvery), routesRepeatMax)
	default:
		return nil
	}
	t.leaders, t.told = routes.GetLeaders(), t.looked
	return routes
}
