package server

import (
	"writ/base/model"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// UpdateFor returns the record for an operator's action on a lane, or nil if the lane is already in the
// requested state.
func UpdateFor(req *nodev1.ChangeLaneRequest, lane *recordv1.Lane) (*recordv1.LaneUpdate, error) {
	resume := &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}}
	status := lane.GetStatus()
	switch action := req.GetVerb(); {
	case action == nodev1.ChangeLaneRequest_SKIP:
		return skipFor(req.GetSequence(), lane)
	case action == nodev1.ChangeLaneRequest_REPLAY && status == recordv1.Lane_PAUSED:
		return nil, model.Errorf(model.Invalid, "the lane is paused (%s): resume it", lane.GetReason())
	case action == nodev1.ChangeLaneRequest_RESUME && status == recordv1.Lane_PARKED:
		return nil, model.Errorf(model.Invalid, "the lane is parked (%s): replay it, or skip its first event", lane.GetReason())
	case action == nodev1.ChangeLaneRequest_PAUSE && status == recordv1.Lane_PARKED:
		return nil, model.Errorf(model.Invalid, "the lane is parked (%s) and is already stopped", lane.GetReason())
	case action == nodev1.ChangeLaneRequest_PAUSE && status == recordv1.Lane_PAUSED:
		return nil, nil
	case action == nodev1.ChangeLaneRequest_PAUSE:
		return &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Pause{Pause: &recordv1.Pause{Reason: textutil.Truncate(req.GetReason(), maxReason)}}}, nil
	case action == nodev1.ChangeLaneRequest_REPLAY || action == nodev1.ChangeLaneRequest_RESUME:
		if status == recordv1.Lane_ACTIVE {
			return nil, nil
		}
		return resume, nil
	}
	return nil, model.Errorf(model.Invalid, "the request must specify an action for the lane")
}

// skipFor returns the record that skips the first waiting event of a parked or paused lane. The given
// sequence number must be that event's position in the lane. skipFor does not check whether the event has
// already taken effect; the destination determines that later.
func skipFor(sequence uint64, lane *recordv1.Lane) (*recordv1.LaneUpdate, error) {
	first := lane.GetConfirmed() + 1
	switch {
	case lane.GetStatus() == recordv1.Lane_ACTIVE:
		return nil, model.Errorf(model.Invalid, "the lane is active and its events are being delivered: pause it first")
	case sequence != first || first > lane.GetNumbered():
		return nil, model.Errorf(model.Invalid, "event %d is not the first waiting event of the lane, which is acknowledged up to event %d of %d", sequence, lane.GetConfirmed(), lane.GetNumbered())
	}
	return &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Skip{Skip: sequence}}, nil
}
