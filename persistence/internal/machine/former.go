package machine

import (
	"bytes"
	"math"

	"writ/base/format/former"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// This file is frozen. It holds all that the state machine does differently for the formats below format.Oldest. No node writes
// them any more, but a log or a backup may still hold their entries, which must keep exactly the effect that they had.
// TestFrozenLogs replays such entries. A change that needs a new format does not belong here.

// Rules says what the log entries of a format can do. From format.Oldest on, all its methods return true.
type Rules uint32

// Rules returns the rules of the shard's format, which is that of its newest entry.
func (sm *Machine) Rules() Rules { return Rules(sm.Header.Format) }

// hasTables reports whether entities can have tables.
func (r Rules) hasTables() bool { return uint32(r) >= former.Tables }

// hasIndexes reports whether entities can have index values.
func (r Rules) hasIndexes() bool { return uint32(r) >= former.Catalog }

// numbersChanges reports whether an entity's record holds the number of its last change.
func (r Rules) numbersChanges() bool { return uint32(r) >= former.Catalog }

// hasPurges reports whether entities can be purged.
func (r Rules) hasPurges() bool { return uint32(r) >= former.Purge }

// hasReplies reports whether a commit can complete a deferred reply.
func (r Rules) hasReplies() bool { return uint32(r) >= former.Replies }

// hasSplits reports whether a shard can be sealed.
func (r Rules) hasSplits() bool { return uint32(r) >= former.Splits }

// tracksHorizons reports whether each kind has a key horizon.
func (r Rules) tracksHorizons() bool { return uint32(r) >= former.KeyHorizons }

// recordsLastUse reports whether an entity that expires records its last use.
func (r Rules) recordsLastUse() bool { return uint32(r) >= former.LastUse }

// RemovesIdleLanes reports whether idle lanes are removed, so that a lane can begin above position 1.
func (r Rules) RemovesIdleLanes() bool { return uint32(r) >= former.IdleLanes }

// dropsTablesInSteps reports whether a deleted entity's large tables are removed in steps.
func (r Rules) dropsTablesInSteps() bool { return uint32(r) >= former.DroppedTables }

// dropsTimers reports whether the state machine removes a deleted entity's timers.
func (r Rules) dropsTimers() bool { return uint32(r) >= former.DroppedTimers }

// keepsMarks reports whether applied marks outlive their entity, and are counted by destination.
func (r Rules) keepsMarks() bool { return uint32(r) >= former.SinkLanes }

// sparesLargeRecords reports whether the removal of a lane leaves its emitter's record alone if that is large.
func (r Rules) sparesLargeRecords() bool { return uint32(r) >= former.RetiredApart }

// storesParkCodes reports whether a parked lane has a code.
func (r Rules) storesParkCodes() bool { return uint32(r) >= former.ReasonCodes }

// hasPatches reports whether a commit can patch a timer.
func (r Rules) hasPatches() bool { return uint32(r) >= former.TimerPatches }

// hasDirectCalls reports whether a commit can hold the result of a direct call.
func (r Rules) hasDirectCalls() bool { return uint32(r) >= former.DirectCalls }

// keepsDue reports whether a commit can keep its entity's due time.
func (r Rules) keepsDue() bool { return uint32(r) >= former.QuietClaims }

// storesFinishedApart reports whether finished work has its own bucket.
func (r Rules) storesFinishedApart() bool { return uint32(r) >= former.FinishedApart }

// sparesRecords reports whether the removal of a lane never reads its emitter's record.
func (r Rules) sparesRecords() bool { return uint32(r) >= former.QuietLanes }

// checkFormat refuses a record that uses a feature which the shard's format lacks. The parameter "check" is
// that of [refuse].
func (sm *Machine) checkFormat(check string, allowed bool, what string) error {
	if !allowed {
		return refuse(check, "format %d has no %s", sm.Header.Format, what)
	}
	return nil
}

// knownStep returns the step of a purge record, or STEP_UNSPECIFIED if the shard's format has no such step.
func (sm *Machine) knownStep(step recordv1.Purge_Step) recordv1.Purge_Step {
	removesIdle := step == recordv1.Purge_REMOVE_IDLE_LANES || step == recordv1.Purge_REMOVE_IDLE_MARKS
	if removesIdle && !sm.Rules().RemovesIdleLanes() || step == recordv1.Purge_REMOVE_ENTRIES && !sm.Rules().dropsTablesInSteps() {
		return recordv1.Purge_STEP_UNSPECIFIED
	}
	if step == recordv1.Purge_REMOVE_FINISHED && !sm.Rules().storesFinishedApart() {
		return recordv1.Purge_STEP_UNSPECIFIED
	}
	return step
}

// maxRewritten is the size of the largest entity record that the removal of a lane rewrites in formats 6 to 9.
const maxRewritten = 2 << 10

// retireInRecord counts the events of removed lanes in their emitter's record, and reports whether the format does that.
func (sm *Machine) retireInRecord(source codec.Name, events uint64) bool {
	if r := sm.Rules(); r.sparesRecords() || r.sparesLargeRecords() && sm.view.Probe(codec.StateBucket, stateKey(source)).Size() > maxRewritten {
		return false
	}
	codec.Must(sm.planEntity(source)) // cannot fail, because the shard has stored a lane of this entity
	v := sm.plan.value
	v.Retired += events
	sm.putEntity(v)
	return true
}

// closingStep applies one of the steps in which formats 4 and 5 remove a lane of a purged entity (see purge.pml).
func (sm *Machine) closingStep(lane string, r *logentry.Purge) error {
	switch r.Step { //nolint:exhaustive // purge applies the other steps
	case recordv1.Purge_QUEUE_LANE:
		if sm.view.Get(codec.LanesBucket, lane).Exists() {
			sm.setPurge(codec.PurgeLane+lane, []byte(codec.Present))
		}
	case recordv1.Purge_CLOSE_LANE:
		sm.closeLane(lane, r.Number)
	case recordv1.Purge_REMOVE_MARK:
		return sm.removeMark(lane, r)
	case recordv1.Purge_REMOVE_LANE:
		return sm.removeLane(lane)
	}
	return nil
}

// closeLane stops a lane from accepting events, at the request of its destination. The lane must be active,
// have no pending events, and be acknowledged up to exactly the given position. If it is not, closeLane drops
// the request, and the destination asks again later.
func (sm *Machine) closeLane(key string, acked uint64) {
	old, lane := sm.lane(key)
	switch {
	case lane.Closing:
	case old.Exists() && lane.Status == recordv1.Lane_ACTIVE && lane.Acked == acked && lane.Pending() == 0:
		lane.Closing = true
		sm.put(codec.LanesBucket, key, lane.Encode(sm.value[:]), old)
		sm.setPurge(codec.PurgeLane+key, []byte(codec.Present))
	default:
		sm.setPurge(codec.PurgeLane+key, nil)
	}
}

// removeMark deletes the applied mark of a lane that is being closed. Without the mark, a late duplicate of a
// delivery would look like the start of a new lane. removeMark therefore raises the fence, which is the
// lowest ordinal that a delivery needs to start a lane.
func (sm *Machine) removeMark(key string, r *logentry.Purge) error {
	old := sm.view.Get(codec.AppliedBucket, key)
	mark, err := codec.ParseMark(old.Value)
	codec.Must(err)
	switch {
	case !old.Exists():
		return nil
	case bytes.Compare(mark.Opened, r.Fence) >= 0:
		return nil // the applied mark belongs to a newer lane, so this purge request is a late duplicate
	case mark.Sequence != r.Number:
		return refuse("applied", "the lane has confirmed %d events, applied are %d", r.Number, mark.Sequence)
	case !r.Sources.Contains(sharding.Hash(r.Other.Ref())):
		return refuse("record", "the fence for %v does not cover %v", r.Sources, r.Other.Ref())
	}
	sm.delete(codec.AppliedBucket, key, old)
	sm.raiseFence(r.Sources, r.Fence)
	sm.countPurged(func(t *codec.PurgeTotals) { t.Applied += mark.Events() })
	if v := sm.plan.value; v.IsLedger() { // queue a sink's ledger, so that it is removed once it has no applied marks left
		v.Closed, v.Due = v.Closed+mark.Events(), r.Due
		sm.putEntity(v)
	}
	return nil
}

func (sm *Machine) removeLane(key string) error {
	old, lane := sm.lane(key)
	if !lane.Closing {
		return refuse("lane", "the lane is not closing")
	}
	sm.delete(codec.LanesBucket, key, old)
	sm.setPurge(codec.PurgeLane+key, nil)
	sm.countPurged(func(t *codec.PurgeTotals) { t.Numbered, t.Skipped = t.Numbered+lane.Events(), t.Skipped+lane.Skipped })
	v := sm.plan.value
	v.Retired += lane.Events()
	sm.putEntity(v)
	return nil
}

// awaitsClosings reports whether the entity in sm.plan must stay until the lanes to it are closed. From format 6
// on, its applied marks outlive it.
func (sm *Machine) awaitsClosings() bool {
	return !sm.Rules().keepsMarks() && sm.view.Cursor(codec.AppliedBucket, string(sm.plan.name)).First()
}

// dropLimit returns how many table entries are removed at once when an entity is deleted in format f.
func dropLimit(f uint32) int {
	if !Rules(f).dropsTablesInSteps() {
		return math.MaxInt // older formats remove every entry, and the leader refuses the deletion if there are too many
	}
	return dropStep
}

// sharedHorizon builds a single key horizon for all idempotency keys that were stored before the shard
// tracked one horizon per kind. The kinds of those keys are not known.
func (sm *Machine) sharedHorizon() *recordv1.KeyHorizon {
	h := &recordv1.KeyHorizon{Forgotten: sm.Header.ExpiredThrough}
	for _, g := range sm.Generations {
		h.Generations, h.Latest = append(h.Generations, g.Number), append(h.Latest, g.AcceptedLast)
	}
	return h
}
