package machine

import (
	"bytes"

	"writ/internal/base/format"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

func (sm *Machine) countPurged(add func(*codec.PurgeTotals)) {
	totals := sm.view.PurgeTotals()
	add(&totals)
	sm.setPurge(codec.PurgeTotalsKey, totals.Encode())
}

// setPurge stores a value under a key in the purge bucket. A nil value deletes the key.
func (sm *Machine) setPurge(key string, value []byte) {
	if old := sm.view.Get(codec.PurgeBucket, key); value == nil {
		sm.delete(codec.PurgeBucket, key, old)
	} else {
		sm.put(codec.PurgeBucket, key, value, old)
	}
}

// moveDue sets when the current entity (sm.plan) is due in the purge queue. The argument is a log time, or 0
// to remove the entity from the queue.
func (sm *Machine) moveDue(due int64) {
	p := &sm.plan
	if due == p.value.Due {
		return
	}
	if p.value.Due != 0 {
		sm.setPurge(codec.PurgeDueKey(p.value.Due, p.key), nil)
	}
	if due != 0 {
		sm.setPurge(codec.PurgeDueKey(due, p.key), []byte(codec.Present))
	}
}

// dueAfter returns the log time at which the entity that commit c changes is next due for removal, or 0 for
// never. An entity that has a state is due when it expires. One that has none, such as a deleted entity, is
// due once all the idempotency keys that it had at this commit have expired.
func (sm *Machine) dueAfter(c *logentry.Commit, v codec.Entity) int64 {
	if v.State != nil {
		return max(0, c.ExpireAt)
	}
	return codec.GenerationEnd(codec.GenerationOf(c.PurgeAt, sm.Header.GenerationWidth), sm.Header.GenerationWidth)
}

// recordUse sets v.UsedAt to the current log time, if it is not set yet and the entity is queued for expiry.
// UsedAt marks the start of the entity's idle period. The leader needs it to recompute the expiry if the
// kind's ExpireIdle setting changes.
func (sm *Machine) recordUse(v *codec.Entity) {
	if v.UsedAt == 0 && v.Due != 0 && v.State != nil && !v.IsLedger() && sm.Header.Format >= format.LastUse {
		v.UsedAt = max(1, sm.Header.LogTime)
	}
}

func (sm *Machine) purge(r *logentry.Purge) error {
	if sm.Header.Format < format.Purge {
		return refuse("record", "format %d has no purges", sm.Header.Format)
	}
	switch {
	case sm.Header.Format < format.IdleLanes:
	case r.Step == recordv1.Purge_REMOVE_IDLE_LANES:
		sm.removeIdleLanes(r.Lanes)
		return nil
	case r.Step == recordv1.Purge_REMOVE_IDLE_MARKS:
		return sm.removeIdleMarks(r)
	}
	if err := sm.planEntity(r.Entity); err != nil {
		return err
	}
	p := &sm.plan
	// This key names both the entity's lane to r.Other, and its applied mark for the lane from r.Other.
	lane := string(codec.AppendName(bytes.Clone(p.name), r.Other))
	if len(lane)+2*codec.NumberSize > codec.MaxKeySize || r.Due < 0 {
		return refuse("size", "the names are too long, or the time is negative")
	}
	switch r.Step {
	case recordv1.Purge_QUEUE_LANE:
		if sm.view.Get(codec.LanesBucket, lane).Exists() {
			sm.setPurge(codec.PurgeLane+lane, []byte(codec.Present))
		}
		return nil
	case recordv1.Purge_CLOSE_LANE:
		sm.closeLane(lane, r.Number)
		return nil
	case recordv1.Purge_REMOVE_ENTRIES:
		if sm.Header.Format >= format.DroppedTables {
			sm.continueDrop(codec.PurgeTables, dropStep)
			sm.continueDrop(codec.PurgeTimers, dropStep)
			return nil
		}
	case recordv1.Purge_REMOVE_MARK:
		return sm.removeMark(lane, r)
	case recordv1.Purge_REMOVE_LANE:
		return sm.removeLane(lane)
	case recordv1.Purge_REMOVE_ENTITY, recordv1.Purge_RESCHEDULE:
		if !p.old.Exists() || p.value.Version != r.Number {
			return refuse("version", "entity is at version %d, the record is based on %d", p.value.Version, r.Number)
		}
		if r.Step == recordv1.Purge_REMOVE_ENTITY && !sm.ownsMore() {
			sm.countFor(string(r.Entity.Kind), p.value.LedgerTotals())
			sm.removeEntity()
			return nil
		}
		v := p.value
		if r.Due == 0 && v.IsLedger() && !sm.view.Cursor(codec.AppliedBucket, string(p.name)).First() {
			// The record would take this sink's ledger out of the purge queue. Leave it there, or it would never be
			// purged: a ledger is queued only when one of its applied marks is removed, and this one has no marks
			// left.
			return nil
		}
		v.Due = r.Due
		sm.recordUse(&v)
		sm.putEntity(v)
		return nil
	case recordv1.Purge_STEP_UNSPECIFIED, recordv1.Purge_REMOVE_IDLE_LANES, recordv1.Purge_FIND_REMOVED_LANES, recordv1.Purge_FIND_DRAINED_LANES,
		recordv1.Purge_REMOVE_IDLE_MARKS:
	}
	return refuse("record", "the record does not say what to do")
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
// lowest stamp that a delivery needs to start a lane.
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

// ownsMore reports whether the entity being purged (sm.plan) still has any lanes, timers or table entries. Its
// applied marks can outlive it, except in the formats whose purge closes the lanes to an entity.
func (sm *Machine) ownsMore() bool {
	for _, b := range [...]codec.Bucket{codec.LanesBucket, codec.AppliedBucket, codec.TimersBucket, codec.TablesBucket} {
		if b == codec.AppliedBucket && sm.Header.Format >= format.SinkLanes {
			continue
		}
		if sm.view.Cursor(b, string(sm.plan.name)).First() {
			return true
		}
	}
	return false
}

func (sm *Machine) removeEntity() {
	p := &sm.plan
	v := p.value
	sm.moveDue(0)
	sm.moveInIndexes(codec.IndexKeys(p.key, v.Indexed), nil)
	sm.Stats.Change(p.key, v, codec.Entity{})
	sm.delete(codec.StateBucket, p.key, p.old)
	if sm.Header.Format >= format.RetiredApart {
		sm.setPurge(codec.RetiredKey(p.key), nil)
	}
	if kind, _ := codec.CutKind(p.key); v.Sequence > sm.view.SequenceFloor(p.key) {
		sm.setPurge(codec.PurgeFloor+kind, codec.AppendNumber(nil, v.Sequence))
	}
	sm.countPurged(func(t *codec.PurgeTotals) {
		t.Entities, t.Versions, t.Decided = t.Entities+1, t.Versions+v.Version, t.Decided+v.Decided
	})
}
