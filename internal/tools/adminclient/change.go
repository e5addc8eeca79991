package adminclient

import (
	"context"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Change is an admin operation on lanes.
type Change struct {
	Action nodev1.ChangeLaneRequest_Verb
	// GoOn restarts delivery on the lane after a skip, by replaying it if it is parked or resuming it if it
	// is paused.
	GoOn bool
	// Because is the operator's reason for pausing a lane. It is stored with the lane.
	Because string
}

// Lanes calls visit for each lane that passes the filter and that the operation would change.
func (c Change) Lanes(ctx context.Context, admin nodev1.AdminServiceClient, filter *nodev1.LaneFilter, visit func(Lane)) error {
	which := &nodev1.ListLanesRequest{ParkedOnly: c.Action != nodev1.ChangeLaneRequest_PAUSE, Drained: true, Filter: filter}
	return EachLane(ctx, admin, which, func(l Lane) error {
		if c.Fits(l) {
			visit(l)
		}
		return nil
	})
}

// Fits reports whether the action applies to the lane.
func (c Change) Fits(l Lane) bool {
	switch status := l.Info.GetLane().GetStatus(); c.Action {
	case nodev1.ChangeLaneRequest_REPLAY:
		return status == recordv1.Lane_PARKED
	case nodev1.ChangeLaneRequest_RESUME:
		return status == recordv1.Lane_PAUSED
	case nodev1.ChangeLaneRequest_PAUSE:
		return status == recordv1.Lane_ACTIVE
	case nodev1.ChangeLaneRequest_SKIP:
		return status != recordv1.Lane_ACTIVE && l.Waiting() > 0
	case nodev1.ChangeLaneRequest_VERB_UNSPECIFIED:
	}
	return false
}

// SkipsOnly reports whether the operation skips an event and leaves its lane stopped.
func (c Change) SkipsOnly() bool { return c.Action == nodev1.ChangeLaneRequest_SKIP && !c.GoOn }

// Apply performs c.Action on the lane l, and updates l with the result. A skip drops only the event that l
// shows as the first waiting one, even if the lane has moved on since l was fetched. If a skip leaves the
// lane stopped, Apply returns a message for the user, who might otherwise think that nothing happened.
func (c Change) Apply(ctx context.Context, admin nodev1.AdminServiceClient, l *Lane) (note string, err error) {
	req := &nodev1.ChangeLaneRequest{Verb: c.Action, Reason: c.Because, Lane: &nodev1.LaneName{Source: l.Info.GetSource(), Destination: l.Info.GetDestination()}}
	if c.Action == nodev1.ChangeLaneRequest_SKIP {
		req.Sequence = l.Info.GetLane().GetConfirmed() + 1
	}
	res, err := admin.ChangeLane(ctx, req)
	if isNoLane(err) && l.Info.GetLane() != nil && l.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE {
		l.Info = drained(l.Info)
		return "its events were delivered meanwhile, and it was removed", nil
	} else if err != nil {
		return "", err
	}
	l.Info = res.GetLane()
	switch {
	case c.Action != nodev1.ChangeLaneRequest_SKIP:
		return "", nil
	case !c.GoOn:
		return skippedNote(l.Info.GetLane(), req.GetSequence()), nil
	case l.State() == Paused:
		return Change{Action: nodev1.ChangeLaneRequest_RESUME}.Apply(ctx, admin, l)
	}
	return Change{Action: nodev1.ChangeLaneRequest_REPLAY}.Apply(ctx, admin, l)
}
