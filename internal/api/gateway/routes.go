package gateway

import (
	"slices"
	"sync/atomic"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	writv1 "writ/proto/writ/v1"
)

const (
	// routesInterval is the minimum time between two updates of the routes on a stream. The routes tell the
	// client which nodes lead the shards.
	routesInterval = 250 * time.Millisecond
	// maxRoutesRepeat is the longest interval at which a busy client stream is sent the routes (the shards'
	// leaders) again, even though they have not changed.
	maxRoutesRepeat = 32 * time.Second
)

// routeSource provides the routes, which name the leader of each hash range.
type routeSource interface {
	// routes returns the current routes, or nil if there are none to send.
	routes() *writv1.Routes
	// routesStale returns a channel that is closed when the routes may have changed.
	routesStale() <-chan struct{}
}

// routeNotifier decides when to send the routes (the shards' leaders) on a client's stream. They are sent
// when they change. They are also repeated after a failed command and at doubling intervals, because the Go
// client forgets its routes after a failure on any of its streams. Of the methods, only routeNotifier.failed
// is safe for concurrent use.
type routeNotifier struct {
	leaders       []string // the leaders that were sent last
	stale         <-chan struct{}
	checked, sent time.Time
	unchanged     int // how often in a row the same leaders were sent
	repeat        atomic.Bool
}

func (t *routeNotifier) failed(err error) {
	if reason := model.ReasonOf(err); reason == model.NotExecuted || reason == model.Overloaded || reason == model.OutcomeUnknown {
		t.repeat.Store(true)
	}
}

// due returns the routes to send now, or nil.
func (t *routeNotifier) due(source routeSource) *writv1.Routes {
	if time.Since(t.checked) < routesInterval {
		return nil
	}
	t.checked = time.Now()
	repeat := t.repeat.Swap(false) || t.checked.Sub(t.sent) >= syncutil.Backoff(t.unchanged, 2*routesInterval, maxRoutesRepeat)
	select {
	case <-t.stale:
	default:
		if !repeat {
			return nil
		}
	}
	// Get the channel before reading the routes, so that no change is missed.
	t.stale = source.routesStale()
	routes := source.routes()
	switch {
	case !slices.Equal(routes.GetLeaders(), t.leaders):
		t.unchanged = 1
	case repeat:
		t.unchanged++
	default:
		return nil
	}
	t.leaders, t.sent = routes.GetLeaders(), t.checked
	return routes
}
