package machine

import (
	"bytes"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// This file applies the records that remove idle lanes and their applied marks. Each record lists many lanes. A lane
// that has changed since the leader listed it is left alone, and does not fail the record.

// useTime returns the UsedAt value for a lane or an applied mark that is being used now. That is the log
// time, or 0 if the shard's format has no such field yet.
func (sm *Machine) useTime() int64 {
	if !sm.Rules().RemovesIdleLanes() {
		return 0
	}
	return max(1, sm.Header.LogTime)
}

// raiseNumber stores n under a key of the purge bucket, unless the stored number is already at least n.
func (sm *Machine) raiseNumber(key string, n uint64) {
	if n > sm.view.PurgeNumber(key) {
		sm.setPurge(key, codec.AppendNumber(nil, n))
	}
}

// removeIdleLanes removes each listed lane if all its events are acknowledged and its status is ACTIVE
// (neither parked nor paused).
func (sm *Machine) removeIdleLanes(lanes []logentry.IdleLane) {
	var events, skipped, retired uint64
	var horizon int64
	for i, idle := range lanes {
		key := string(codec.AppendName(codec.AppendName(sm.key[:0], idle.Source), idle.Destination))
		old, lane := sm.lane(key)
		drained := lane.Numbered == idle.Position && lane.Pending() == 0
		if old.Exists() && drained && lane.Status == recordv1.Lane_ACTIVE && !lane.Closing {
			sm.delete(codec.LanesBucket, key, old)
			sm.setPurge(codec.PurgeLane+key, nil)
			events, skipped, retired = events+lane.Events(), skipped+lane.Skipped, retired+lane.Events()
			if lane.UsedAt == 0 { // an older format did not record the last use, so assume that it was just before this entry
				lane.UsedAt = sm.Header.LogTime - 1
			}
			horizon = max(horizon, lane.UsedAt)
			sm.countFor(string(idle.Destination.Kind), codec.DestinationTotals{LaneSkips: lane.Skipped})
		}
		// The lanes of one emitter are adjacent in the list. Update the emitter only once, after its last lane.
		if retired > 0 && (i+1 == len(lanes) || !lanes[i+1].Source.Equal(idle.Source)) {
			sm.retire(idle.Source, retired)
			retired = 0
		}
	}
	if events > 0 || horizon > 0 { // after a direct call, a lane has no events
		sm.countPurged(func(t *codec.PurgeTotals) { t.Numbered, t.Skipped = t.Numbered+events, t.Skipped+skipped })
		sm.raiseNumber(codec.PurgeOwnHorizonKey, uint64(horizon))
	}
}

// retire records that so many of an emitter's events were in lanes that have been removed.
func (sm *Machine) retire(source codec.Name, events uint64) {
	if !sm.retireInRecord(source, events) {
		key := codec.RetiredKey(stateKey(source))
		sm.raiseNumber(key, sm.view.PurgeNumber(key)+events)
	}
}

func stateKey(n codec.Name) string { return string(codec.AppendPart(codec.AppendName(nil, n), "")) }

// countFor adds to the totals of a destination, which is a kind or a sink.
func (sm *Machine) countFor(destination string, more codec.DestinationTotals) {
	if !sm.Rules().keepsMarks() || more == (codec.DestinationTotals{}) {
		return
	}
	key := codec.PurgeDestination + destination
	totals, err := codec.ParseDestinationTotals(sm.view.Get(codec.PurgeBucket, key).Value)
	codec.Must(err)
	sm.setPurge(key, totals.Plus(more).Encode())
}

// countRemovedMarks counts the events of a destination's removed marks. A sink's ledger keeps this count beside
// that of its calls. In the shard's totals, a split could separate the two, and a forced recovery lose only one.
// A ledger that has no applied marks left becomes due for removal.
func (sm *Machine) countRemovedMarks(last logentry.IdleLane, events uint64) {
	n := last.Destination
	if last.ToEntity || !sm.Rules().keepsMarks() || !sm.view.EntityHead(sm.view.Probe(codec.StateBucket, stateKey(n))).IsLedger() {
		sm.countFor(string(n.Kind), codec.DestinationTotals{Marked: events})
		return
	}
	codec.Must(sm.planEntity(n)) // cannot fail, because the shard has stored the entity
	v := sm.plan.value
	v.Closed += events
	if !sm.view.Cursor(codec.AppliedBucket, string(codec.AppendName(nil, n))).First() {
		v.Due = max(1, sm.Header.LogTime)
	}
	sm.putEntity(v)
}

// removeIdleMarks removes the applied marks of lanes that their emitters have removed. Once a lane's mark is
// gone, a late duplicate of its events could look like the start of a new lane. To reject such duplicates,
// removeIdleMarks also raises the purge fence, which is the lowest ordinal that a delivery needs to begin a
// lane.
func (sm *Machine) removeIdleMarks(r *logentry.Purge) error {
	if bytes.Compare(r.Fence, []byte(codec.NoFence)) <= 0 || r.RemovedThrough < 0 {
		return refuse("record", "the record has no fence, or its time is negative")
	}
	var events, counted uint64
	removed, uncounted := false, false
	for i, idle := range r.Lanes {
		key := string(codec.AppendName(codec.AppendName(sm.key[:0], idle.Destination), idle.Source))
		old := sm.view.Get(codec.AppliedBucket, key)
		mark, err := codec.ParseMark(old.Value)
		codec.Must(err)
		// Remove the applied mark only if it is still at the position that the purge record lists. If it has
		// moved, the emitter has since begun a new lane to this destination. The new lane needs the mark to
		// detect duplicates, because the purge fence rejects only deliveries that are older.
		if old.Exists() && mark.Sequence == idle.Position && r.Sources.Contains(sharding.Hash(idle.Source.Ref())) {
			sm.delete(codec.AppliedBucket, key, old)
			events, removed, uncounted = events+mark.Events(), true, true
		}
		// The marks of one destination are adjacent in the list. Rewrite a ledger only once, after its last mark.
		if uncounted && (i+1 == len(r.Lanes) || !r.Lanes[i+1].Destination.Equal(idle.Destination)) {
			sm.countRemovedMarks(idle, events-counted)
			counted, uncounted = events, false
		}
	}
	if !removed {
		return nil
	}
	sm.raiseFence(r.Sources, r.Fence)
	sm.countPurged(func(t *codec.PurgeTotals) { t.Applied += events })
	sm.raiseNumber(codec.PurgeIdleAppliedKey, sm.view.PurgeNumber(codec.PurgeIdleAppliedKey)+events)
	horizon := codec.AppendNumber(codec.AppendNumber([]byte(codec.PurgeSourceHorizon), r.Sources.First), r.Sources.Last)
	sm.raiseNumber(string(horizon), uint64(r.RemovedThrough))
	return nil
}
