package machine

import (
	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
)

// updateLane changes the emitter's side of a lane, without raising the emitter's version.
//
// A lane is ACTIVE, PARKED or PAUSED:
//
//	ACTIVE → PARKED (park), PAUSED (pause)
//	PAUSED → PARKED (park), ACTIVE (resume)
//	PARKED → ACTIVE (resume)
//
// The other updates (an acknowledgement, a failed delivery attempt or a skip) are accepted in every status,
// and do not change it.
func (sm *Machine) updateLane(u *logentry.LaneUpdate) error {
	p := &sm.plan
	p.keys = codec.AppendName(p.keys[:0], u.Source)
	if err := sm.checkOwner(p.keys, u.Source); err != nil {
		return err
	}
	p.keys = codec.AppendName(p.keys, u.Destination)
	key := codec.Borrow(p.keys)
	old, lane := sm.lane(key)
	if !old.Exists() {
		return refuse("lane", "lane %v to %v does not exist", u.Source.Ref(), u.Destination.Ref())
	}
	if lane.Closing && u.Change != logentry.LaneAck {
		return refuse("lane", "the lane is empty and is being removed")
	}
	before := lane
	if err := sm.changeLane(u, key, &lane); err != nil {
		return err
	}
	sm.indexLane(key, &before, &lane)
	sm.put(codec.LanesBucket, key, lane.Encode(sm.value[:]), old)
	return nil
}

func (sm *Machine) changeLane(u *logentry.LaneUpdate, key string, lane *codec.Lane) error {
	switch u.Change {
	case logentry.LaneAck:
		return sm.ack(key, lane, u.Sequence)
	case logentry.LaneAttempt:
		return attempt(lane, u)
	case logentry.LanePark:
		sm.park(lane, u.ParkCode, u.Reason)
	case logentry.LaneResume:
		if !u.Resume {
			return refuse("record", "the record does not say what to do")
		}
		if lane.Status != recordv1.Lane_ACTIVE {
			activate(lane)
			lane.Attempts = 0
		}
	case logentry.LaneSkip:
		return sm.skip(key, lane, u.Sequence)
	case logentry.LanePause:
		if lane.Status == recordv1.Lane_PARKED {
			return refuse("lane", "the lane is parked: %s", lane.Reason)
		}
		lane.Status, lane.Reason = recordv1.Lane_PAUSED, u.Reason
	default:
		return refuse("record", "the record does not say what to do")
	}
	return nil
}

func (sm *Machine) park(lane *codec.Lane, code recordv1.Park_Code, reason []byte) {
	lane.Status, lane.Reason = recordv1.Lane_PARKED, reason
	if sm.Rules().storesParkCodes() {
		lane.ParkCode = code
	}
}

func activate(lane *codec.Lane) {
	lane.Status, lane.Reason, lane.ParkCode = recordv1.Lane_ACTIVE, nil, recordv1.Park_CODE_UNSPECIFIED
}

// ack deletes the events that the destination has acknowledged.
func (sm *Machine) ack(key string, lane *codec.Lane, through uint64) error {
	if through > lane.Numbered {
		return refuse("lane", "confirmed is %d, but the lane's last event is %d", through, lane.Numbered)
	}
	if through <= lane.Acked {
		return nil
	}
	for n := lane.Acked + 1; n <= through; n++ {
		event := sm.eventKey(key, n)
		sm.delete(codec.OutboxBucket, event, sm.view.Get(codec.OutboxBucket, event))
	}
	events := through - lane.Acked
	lane.Acked, lane.Attempts, lane.UsedAt = through, 0, sm.useTime()
	if lane.Status == recordv1.Lane_ACTIVE {
		lane.Reason = nil // it explained a failed delivery of an event that is now acknowledged
	}
	sm.Header.Counters.Confirmed += events
	sm.Header.Counters.RowsPending -= events
	return nil
}

// attempt records a refused delivery of the lane's first event.
func attempt(lane *codec.Lane, u *logentry.LaneUpdate) error {
	if u.Sequence != lane.Acked+1 || u.Sequence > lane.Numbered {
		return refuse("lane", "event %d is not the first of the lane", u.Sequence)
	}
	if u.Count <= lane.Attempts {
		return refuse("lane", "attempt %d after %d", u.Count, lane.Attempts)
	}
	lane.Attempts = u.Count
	if lane.Status == recordv1.Lane_ACTIVE {
		lane.Reason = u.Reason
	}
	return nil
}

// skip removes the payload of the lane's first event. The event keeps its sequence, and the destination marks
// it as applied without running a handler, so the lane has no gap.
func (sm *Machine) skip(key string, lane *codec.Lane, sequence uint64) error {
	event := sm.eventKey(key, sequence)
	old := sm.view.Get(codec.OutboxBucket, event)
	if sequence != lane.Acked+1 || !old.Exists() {
		return refuse("lane", "event %d is not the first of the lane", sequence)
	}
	kept, err := codec.WithoutPayload(old.Value)
	if err != nil {
		panic(err) // the file is corrupt
	}
	lane.Attempts = 0
	if len(kept) == len(old.Value) {
		return nil // already skipped
	}
	sm.put(codec.OutboxBucket, event, kept, old)
	lane.Skipped++
	sm.Header.Counters.Skipped++
	return nil
}

// indexLane updates the index of parked and paused lanes (ParkedBucket) after a lane has changed.
func (sm *Machine) indexLane(key string, before, now *codec.Lane) {
	if before.Status == now.Status && string(before.Reason) == string(now.Reason) {
		return
	}
	if before.Status == recordv1.Lane_PARKED {
		sm.Header.Counters.LanesParked--
	}
	if now.Status == recordv1.Lane_PARKED {
		sm.Header.Counters.LanesParked++
	}
	old := sm.view.Get(codec.ParkedBucket, key)
	if now.Status == recordv1.Lane_ACTIVE {
		sm.delete(codec.ParkedBucket, key, old)
		return
	}
	sm.put(codec.ParkedBucket, key, codec.EncodeParked(now.Acked+1, now.Reason), old)
}
