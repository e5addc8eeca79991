package background

import (
	"context"
	"time"

	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// The search for the oldest events costs one read per lane with waiting events, so it is throttled. The pause
// after a search is the search's duration multiplied by searchThrottle, and is capped at maxSearchPause.
const (
	searchThrottle = 20
	maxSearchPause = time.Minute
)

// outbox is the part of a shard's store that is needed to find the shard's oldest undelivered event.
type outbox interface {
	Meta() *recordv1.ShardMeta
	OldestEvent(ctx context.Context, ignore func(persistence.WaitingEvent) bool) (persistence.WaitingEvent, error)
}

// oldestSearch finds the oldest undelivered events of shards.
type oldestSearch struct {
	previous map[uint32]persistence.WaitingEvent
	next     time.Time // the end of the pause
}

// run returns, for each shard, its oldest undelivered event that is not ignored, or the zero value
// if it has no such event. Searches are throttled: each is followed by a pause, which ends at s.next. During
// the pause, run reuses a shard's previous result, unless the shard no longer has undelivered events.
func (s *oldestSearch) run(ctx context.Context, shards map[uint32]outbox, ignore func(shard uint32, event persistence.WaitingEvent) bool) map[uint32]persistence.WaitingEvent {
	oldest, began := map[uint32]persistence.WaitingEvent{}, time.Now()
	paused := began.Before(s.next)
	for shard, store := range shards {
		if store.Meta().GetCounters().GetRowsPending() == 0 {
			oldest[shard] = persistence.WaitingEvent{}
			continue
		}
		if at, ok := s.previous[shard]; ok && paused {
			oldest[shard] = at
			continue
		}
		event, err := store.OldestEvent(ctx, func(e persistence.WaitingEvent) bool { return ignore(shard, e) })
		if err == nil { // otherwise the store is closing, or has reported its error
			oldest[shard] = event
		}
	}
	s.previous = oldest
	if !paused {
		s.next = time.Now().Add(min(searchThrottle*time.Since(began), maxSearchPause))
	}
	return oldest
}
