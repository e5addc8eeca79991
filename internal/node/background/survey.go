package background

import (
	"cmp"
	"context"
	"time"

	"writ/base/problem"
	"writ/base/record"
	"writ/base/syncutil"
	"writ/base/task"
	"writ/base/textutil"
	"writ/internal/node/localnode"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// lateAfter is how long an event, a timer or a sealing split may wait before that is a problem.
	lateAfter = 10 * time.Second
	// postponedTooLong replaces lateAfter for an event that a sink's receiver postpones. Such a wait is normal, but may
	// also hide a receiver that is never ready. One of many receivers is listed as such instead.
	postponedTooLong = time.Hour
	// maxSurveyedLanes limits the stopped lanes, and the waiting lanes, that a survey reads from one shard.
	maxSurveyedLanes = 10_000
)

// Survey holds what a node has read from the stores of the shards that it leads.
type Survey struct {
	// OldestEvents holds, for each shard, when its oldest undelivered event was accepted, or the zero time. Events
	// that a sink's receiver has postponed count only after an hour, and calls in progress not at all.
	OldestEvents map[uint32]time.Time
	// EventDelay is the age of the oldest of those events at the time of the survey.
	EventDelay time.Duration
	Timers     map[uint32]TimerCounts
	// Waiting counts the events in active lanes, by the sink that they lead to.
	Waiting  map[string]uint64
	problems []*writv1.Problem
	// possibleLosses has the lines of replica.PossibleLossFile.
	possibleLosses []string
}

// ParkedLanes counts the parked lanes to a sink: those at a call of unknown outcome, and the others.
func (s *Survey) ParkedLanes(sink string) (unknown, refused uint64) {
	for _, p := range s.problems {
		switch {
		case p.GetSubject().GetLane() != sink:
		case p.GetCode() == problem.CallsUnknown:
			unknown += p.GetCount()
		case p.GetCode() == problem.LanesParked:
			refused += p.GetCount()
		}
	}
	return unknown, refused
}

// RunSurveys surveys the shards once per second until ctx ends, or less often if that takes long. It runs apart from
// [Watcher.Run], because a disk that hangs blocks it.
func (w *Watcher) RunSurveys(ctx context.Context, p *localnode.Parts) {
	oldest := oldestSearch{tasks: w.node.Tasks}
	backlogs := backlogScans{}
	var scans map[uint32]*timerScan
	for rest := watchEvery; syncutil.Sleep(ctx, rest); {
		stores, outboxes := map[uint32]*persistence.Store{}, map[uint32]outbox{}
		for _, r := range p.Host.Replicas() {
			if store := r.Store(); store != nil && r.Leadership() != nil {
				stores[r.Shard()], outboxes[r.Shard()] = store, store
			}
		}
		s := &Survey{OldestEvents: map[uint32]time.Time{}, Timers: map[uint32]TimerCounts{}}
		events := oldest.run(ctx, outboxes, func(shard uint32, e persistence.WaitingEvent) bool {
			switch now := w.node.Clocks.ClusterTime(); {
			case p.Runtime.CallInProgress(shard, e.Source, e.Destination):
				return true
			case p.Runtime.CallPostponed(shard, e.Source, e.Destination):
				return now.Sub(time.Unix(0, e.AcceptedAt)) < postponedTooLong || w.node.Sinks.HasManyReceivers(e.Destination.Kind)
			default:
				return !p.Runtime.LaneFailing(shard, e.Source, e.Destination) && oldest.justArrived(shard, e, now)
			}
		})
		began, now, next := time.Now(), w.node.Clocks.ClusterTime(), map[uint32]*timerScan{}
		for shard, store := range stores {
			if oldest.onlySeemsLate(store, events[shard], now) {
				events[shard] = persistence.WaitingEvent{}
			}
			s.problems = append(s.problems, laneProblems(p, shard, store, events[shard], now)...)
			if event, known := events[shard]; event.AcceptedAt != 0 {
				s.OldestEvents[shard] = time.Unix(0, event.AcceptedAt)
				s.EventDelay = max(s.EventDelay, now.Sub(s.OldestEvents[shard]))
			} else if known {
				s.OldestEvents[shard] = time.Time{}
			}
			scan := cmp.Or(scans[shard], &timerScan{shard: shard})
			if scan.advance(store, w.node.Registry, p.Restore(), now, timerScanBudget/time.Duration(len(stores))) == nil { // the store reports its own errors
				next[shard], s.Timers[shard] = scan, scan.counts()
				s.problems = append(s.problems, scan.problems()...)
			}
		}
		if w.node.Sinks.Any() {
			s.Waiting = backlogs.advance(stores, w.node.Sinks.MayBe)
		}
		s.problems = append(s.problems, w.node.Problems(p)...)
		s.possibleLosses = readPossibleLosses(w.node.Dir)
		w.survey.Store(s)
		scans = next
		rest = max(watchEvery, w.node.Tasks.Charge("survey", task.Result{Class: task.Periodic, Took: time.Since(began)}))
	}
}

// laneProblems lists a shard's lanes that are parked, paused or delayed, by the kind that they lead to.
func laneProblems(p *localnode.Parts, shard uint32, store *persistence.Store, oldest persistence.WaitingEvent, now time.Time) (list []*writv1.Problem) {
	found := map[[2]string]*writv1.Problem{}
	note := func(code string, l persistence.LaneState, reason string) {
		key := [2]string{code, l.Destination.Kind}
		if found[key] == nil {
			found[key] = problem.New(code, &writv1.Subject{Shard: new(shard), Lane: l.Destination.Kind}, "%s from %s/%s to %s/%s: %s",
				textutil.Count(l.Lane.GetNumbered()-l.Lane.GetConfirmed(), "event"), l.Source.Kind, l.Source.ID, l.Destination.Kind, l.Destination.ID, reason)
			list = append(list, found[key])
		}
		found[key].Count++
	}
	stopped, _ := store.LanesOf(persistence.StoppedLanes, persistence.LaneName{}, maxSurveyedLanes) // the store reports its own errors
	for _, l := range stopped {
		switch {
		case record.ParkedAsUnknown(l.Lane):
			note(problem.CallsUnknown, l, l.Lane.GetReason())
		case l.Lane.GetStatus() == recordv1.Lane_PARKED:
			note(problem.LanesParked, l, l.Lane.GetReason())
		default:
			note(problem.LanesPaused, l, cmp.Or(l.Lane.GetReason(), "an operator has paused the lane"))
		}
	}
	age := now.Sub(time.Unix(0, oldest.AcceptedAt))
	if oldest.AcceptedAt == 0 || age < lateAfter {
		return list
	}
	open, _ := store.LanesOf(persistence.OpenLanes, persistence.LaneName{}, maxSurveyedLanes)
	for _, l := range open {
		if l.Lane.GetStatus() != recordv1.Lane_ACTIVE || (l.LaneName != oldest.LaneName && p.Runtime.CallPostponed(shard, l.Source, l.Destination)) {
			continue
		}
		if p.Runtime.CallInProgress(shard, l.Source, l.Destination) {
			continue
		}
		if reason := cmp.Or(p.Runtime.LaneTrouble(shard, l.Source, l.Destination), l.Lane.GetReason()); reason != "" {
			note(problem.EventsDelayed, l, reason)
		}
	}
	if to := oldest.Destination; found[[2]string{problem.EventsDelayed, to.Kind}] == nil {
		list = append(list, problem.New(problem.EventsDelayed, &writv1.Subject{Shard: new(shard), Lane: to.Kind},
			`the oldest event of shard %d has waited for %v, without an error: it goes from %s/%s to %s/%s, so check whether %s is slow or busy`,
			shard, age.Round(time.Second), oldest.Source.Kind, oldest.Source.ID, to.Kind, to.ID, to.Kind))
	}
	return list
}
