package machine

import (
	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// Editor changes the content of a shard outside of its log. A restore uses it to reconcile shards
// whose backups were taken at different times.
type Editor struct{ sm *Machine }

// Edit returns an Editor that writes to the given view. It is valid as long as the view is.
func (sm *Machine) Edit(v *shardfile.View) Editor {
	sm.view = v
	return Editor{sm}
}

// RaiseLane advances the emitter's side of a lane to the position "applied", which the destination has
// already reached. All events up to that position then count as sent and acknowledged, and are deleted from
// the outbox.
func (e Editor) RaiseLane(source, destination model.Ref, applied uint64) error {
	sm, key := e.sm, codec.LaneKey(source, destination)
	old, lane := sm.lane(key)
	if !old.Exists() && sm.Rules().RemovesIdleLanes() {
		lane.Base = min(sm.view.LaneFloor(codec.StateKey(source)), applied-1)
		lane.Numbered, lane.Acked = lane.Base, lane.Base
	}
	before, more := lane, applied-lane.Numbered
	if err := sm.ack(key, &lane, lane.Numbered); err != nil {
		return err
	}
	lane.Numbered, lane.Acked, lane.UsedAt = applied, applied, sm.useTime()
	if lane.Status == recordv1.Lane_PARKED { // resume the lane: the event that parked it has just been deleted
		activate(&lane)
	}
	sm.indexLane(key, &before, &lane)
	sm.put(codec.LanesBucket, key, lane.Encode(sm.value[:]), old)
	sm.Header.Counters.Numbered += more
	sm.Header.Counters.Confirmed += more

	old = sm.view.Get(codec.StateBucket, codec.StateKey(source))
	record, err := codec.ParseEntity(old.Value)
	if !old.Exists() {
		record.Sequence, record.Retired = lane.Base, lane.Base
	}
	record.Sequence += more
	sm.put(codec.StateBucket, codec.StateKey(source), record.Encode(sm.value[:]), old)
	return err
}

// RaiseMark advances a lane's applied mark to the position "acked", which the emitter has recorded as
// acknowledged. It records the missing events as skipped by the destination.
func (e Editor) RaiseMark(source, destination model.Ref, acked uint64) error {
	sm, key := e.sm, codec.LaneKey(destination, source)
	old := sm.view.Get(codec.AppliedBucket, key)
	mark, err := codec.ParseMark(old.Value)
	sm.Header.Counters.Applied += acked - mark.Sequence
	mark.Epoch, mark.Sequence, mark.Skipped = max(mark.Epoch, 1), acked, acked
	sm.put(codec.AppliedBucket, key, mark.Encode(sm.value[:]), old)
	return err
}

// CountSkipped adds to the number of a lane's skipped events.
func (e Editor) CountSkipped(source, destination model.Ref, events uint64) {
	sm, key := e.sm, codec.LaneKey(source, destination)
	old, lane := sm.lane(key)
	lane.Skipped += events
	sm.Header.Counters.Skipped += events
	sm.put(codec.LanesBucket, key, lane.Encode(sm.value[:]), old)
}

// PutEntity overwrites an entity's stored record. It keeps the hash of the state bucket correct, but updates
// nothing else that depends on the record.
func (e Editor) PutEntity(ref model.Ref, record []byte) {
	key := codec.StateKey(ref)
	e.sm.put(codec.StateBucket, key, record, e.sm.view.Get(codec.StateBucket, key))
}

// AdvanceMark moves a lane's applied mark forward to the given position, without counting any event as
// applied or skipped.
func (e Editor) AdvanceMark(source, destination model.Ref, position uint64) error {
	sm, key := e.sm, codec.LaneKey(destination, source)
	old := sm.view.Get(codec.AppliedBucket, key)
	mark, err := codec.ParseMark(old.Value)
	if position > mark.Sequence {
		mark.Epoch, mark.Sequence, mark.Base = max(mark.Epoch, 1), position, mark.Base+position-mark.Sequence
		sm.put(codec.AppliedBucket, key, mark.Encode(sm.value[:]), old)
	}
	return err
}

// ParkLane stops an existing lane until an operator acts.
func (e Editor) ParkLane(source, destination model.Ref, reason string) {
	sm, key := e.sm, codec.LaneKey(source, destination)
	old, lane := sm.lane(key)
	before := lane
	sm.park(&lane, recordv1.Park_OTHER, []byte(reason))
	sm.indexLane(key, &before, &lane)
	sm.put(codec.LanesBucket, key, lane.Encode(sm.value[:]), old)
}
