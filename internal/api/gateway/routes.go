package gateway

import (
	"slices"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

const (
	// routesInterval is the least time between two notices of routes on a stream.
	routesInterval = 250 * time.Millisecond
	// maxRoutesRepeat is the longest pause before a busy stream is told the same routes again.
	maxRoutesRepeat = 32 * time.Second
)

// routeSource says who leads the shards.
type routeSource interface {
	// routes may be nil.
	routes() *writv1.Routes
	// routesStale is closed when routes may return something else than now.
	routesStale() <-chan struct{}
}

// routeNotifier decides when a stream is told the routes: when they have changed. The Go client
// forgets them after a failed attempt on any of its streams, so they are also repeated after a
// failure here, and after pauses that double. Only failed may be called concurrently.
type routeNotifier struct {
	leaders       []string // as last told
	stale         <-chan struct{}
	checked, sent time.Time
	pause         time.Duration
	repeat        atomic.Bool
}

func (t *routeNotifier) failed(err error) {
	if reason := entity.ReasonOf(err); reason == entity.NotExecuted || reason == entity.Overloaded || reason == entity.OutcomeUnknown {
		t.repeat.Store(true)
	}
}

// due returns the routes to send now, or nil.
func (t *routeNotifier) due(source routeSource) *writv1.Routes {
	if time.Since(t.checked) < routesInterval {
		return nil
	}
	t.checked = time.Now()
	repeat := t.repeat.Swap(false) || t.checked.Sub(t.sent) >= t.pause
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
		t.pause = 2 * routesInterval
	case repeat:
		t.pause = min(2*max(t.pause, routesInterval), maxRoutesRepeat)
	default:
		return nil
	}
	t.leaders, t.sent = routes.GetLeaders(), t.checked
	return routes
}
