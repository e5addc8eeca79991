package background

import (
	"context"
	"maps"
	"slices"
	"time"

	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// outbox is the part of a shard's store that is needed to find the shard's oldest undelivered event.
type outbox interface {
	Meta() *recordv1.ShardMeta
	OldestEvent(ctx context.Context, ignore func(persistence.WaitingEvent) bool) (persistence.WaitingEvent, error)
}

// oldestSearch finds the oldest undelivered events of shards. That costs one read per lane with waiting events.
type oldestSearch struct {
	tasks    *task.Runner
	previous map[uint32]persistence.WaitingEvent
	next     time.Time // the end of the pause
	began    time.Time // the start of the search before it
	// searched holds the bucket hashes of each shard before its last search, unless that search has ignored an event.
	searched map[uint32][]uint64
	// arrivals holds the lanes that justArrived has seen in each search since it first saw them.
	arrivals map[persistence.LaneName]sightings
}

type sightings struct{ first, last time.Time }

// maxArrivals limits oldestSearch.arrivals. Further lanes count as late at once.
const maxArrivals = 4096

// run returns, for each shard, its oldest undelivered event that is not ignored, or the zero value
// if it has no such event. Searches are throttled: each is followed by a pause, which ends at s.next. During
// the pause, run reuses a shard's previous result, unless the shard no longer has undelivered events. It also
// reuses the result for a shard that has not changed.
func (s *oldestSearch) run(ctx context.Context, shards map[uint32]outbox, ignore func(shard uint32, event persistence.WaitingEvent) bool) map[uint32]persistence.WaitingEvent {
	oldest, began := map[uint32]persistence.WaitingEvent{}, time.Now()
	paused := began.Before(s.next)
	searched := map[uint32][]uint64{}
	for shard, store := range shards {
		meta := store.Meta()
		if meta.GetCounters().GetRowsPending() == 0 {
			oldest[shard] = persistence.WaitingEvent{}
			continue
		}
		at, ok := s.previous[shard]
		if ok && at.AcceptedAt != 0 && ignore != nil && ignore(shard, at) { // that can begin without a change to the store
			at = persistence.WaitingEvent{}
			delete(s.searched, shard)
		}
		if ok && (paused || s.searched[shard] != nil && slices.Equal(s.searched[shard], meta.GetHashes())) {
			oldest[shard] = at
			searched[shard] = s.searched[shard]
			continue
		}
		searched[shard] = meta.GetHashes()
		event, err := store.OldestEvent(ctx, func(e persistence.WaitingEvent) bool {
			ignored := ignore(shard, e)
			if ignored { // that can end without a change to the store
				delete(searched, shard)
			}
			return ignored
		})
		if err == nil { // otherwise the store is closing, or has reported its error
			oldest[shard] = event
		}
	}
	s.previous = oldest
	s.searched = searched
	if !paused {
		maps.DeleteFunc(s.arrivals, func(_ persistence.LaneName, seen sightings) bool { return seen.last.Before(began) })
		s.began = began
		s.next = time.Now().Add(s.tasks.Charge("oldest_event", task.Result{Class: task.Periodic, Took: time.Since(began)}))
	}
	return oldest
}

// justArrived reports whether an old event has only just appeared in a shard that was not late. The answer to a long
// call, and the events that it causes, inherit the age of the request without having waited.
func (s *oldestSearch) justArrived(shard uint32, event persistence.WaitingEvent, now time.Time) bool {
	late := func(e persistence.WaitingEvent) bool {
		return e.AcceptedAt != 0 && now.Sub(time.Unix(0, e.AcceptedAt)) >= lateAfter
	}
	if previous, searched := s.previous[shard]; !searched || late(previous) || !late(event) {
		return false
	}
	seen, known := s.arrivals[event.LaneName]
	if !known && len(s.arrivals) >= maxArrivals {
		return false
	}
	seen.last = time.Now()
	if !known {
		seen.first = seen.last
	}
	if s.arrivals == nil {
		s.arrivals = map[persistence.LaneName]sightings{}
	}
	s.arrivals[event.LaneName] = seen
	return seen.last.Sub(seen.first) < lateAfter
}

// laneReader is the part of a shard's store that reads the events of a lane.
type laneReader interface {
	Rows(source, destination model.Ref, from uint64, maxEvents, maxBytes int) ([]*recordv1.Row, error)
}

// onlySeemsLate reports whether a result of run has become late during the pause, although it has been delivered. Long
// calls cause that: their requests make the search slow, and keep the outbox from being empty.
func (s *oldestSearch) onlySeemsLate(store laneReader, event persistence.WaitingEvent, now time.Time) bool {
	age := now.Sub(time.Unix(0, event.AcceptedAt))
	if event.AcceptedAt == 0 || age < lateAfter || age-time.Since(s.began) >= lateAfter {
		return false
	}
	first, err := store.Rows(event.Source, event.Destination, 0, 1, 0)
	return err == nil && (len(first) == 0 || first[0].GetAcceptedAt() > event.AcceptedAt)
}
