package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/sink"
	"writ/base/record"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// OpenCall is the first waiting event of a lane to a sink, unless that lane is parked at an unknown call.
type OpenCall struct {
	// Call is the ledger's entry. For an event that has none, it holds only the event's names and deadline.
	*sinkv1.Call
	Lane  Lane
	event *recordv1.Row
}

// OpenCalls lists the open calls of the lanes that match a filter, which must name a sink.
func OpenCalls(ctx context.Context, admin nodev1.AdminServiceClient, filter *nodev1.LaneFilter) (calls []*OpenCall, err error) {
	if _, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SINK, Name: filter.GetDestinationKind()}); err != nil {
		return nil, err
	}
	cluster, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	if err := EachLane(ctx, admin, &nodev1.ListLanesRequest{Filter: filter}, func(l Lane) error {
		if l.Waiting() > 0 && !record.ParkedAsUnknown(l.Info.GetLane()) {
			calls = append(calls, &OpenCall{Lane: l})
		}
		return nil
	}); err != nil {
		return nil, err
	}
	reading, ctx := errgroup.WithContext(ctx)
	reading.SetLimit(callsAtOnce)
	for _, c := range calls {
		reading.Go(func() error { return c.read(ctx, admin, cluster.GetMeta()) })
	}
	err = reading.Wait()
	return slices.DeleteFunc(calls, func(c *OpenCall) bool { return c.Call == nil }), err
}

func (c *OpenCall) read(ctx context.Context, admin nodev1.AdminServiceClient, meta *nodev1.MetaState) (err error) {
	if c.event, err = firstEvent(ctx, admin, c.Lane); c.event.GetEvent() == nil {
		return err
	}
	if c.Call, _, err = Calls(ctx, admin, c.Lane); c.GetLaneSequence() != c.event.GetLaneSequence() {
		c.Call = sink.Unattempted(meta, c.event)
	}
	return err
}

// showLane reads a listed lane again, with its first event. One that has been removed since is shown as drained.
func showLane(ctx context.Context, admin nodev1.AdminServiceClient, l Lane) (*nodev1.ShowLaneResponse, error) {
	res, err := admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: l.name(), Limit: 1})
	if isNoLane(err) {
		return &nodev1.ShowLaneResponse{Lane: drained(l.Info)}, nil
	}
	return res, err
}

// drained describes a lane that has been removed, which happens only once all its events are acknowledged.
func drained(was *nodev1.LaneInfo) *nodev1.LaneInfo {
	lane := was.GetLane()
	return &nodev1.LaneInfo{Source: was.GetSource(), Destination: was.GetDestination(), Lane: &recordv1.Lane{
		Base: lane.GetBase(), Numbered: lane.GetNumbered(), Confirmed: lane.GetNumbered(), Skipped: lane.GetSkipped(),
	}}
}

// firstEvent returns a lane's first waiting event as it is delivered, but without its data. It is nil if none waits.
func firstEvent(ctx context.Context, admin nodev1.AdminServiceClient, l Lane) (*recordv1.Row, error) {
	shown, err := showLane(ctx, admin, l)
	if len(shown.GetRows()) == 0 {
		return nil, err
	}
	event, base := shown.GetRows()[0], shown.GetLane().GetLane().GetBase()
	event.Opens = base > 0 && event.GetLaneSequence() == base+1
	return event, nil
}

// PlanGiveUp plans to stop the attempts of calls. Check and Apply note what becomes of each.
func PlanGiveUp(admin nodev1.AdminServiceClient, calls []*OpenCall) *Plan {
	p := &Plan{}
	for _, c := range calls {
		item := &Item{Name: "event " + c.GetEventId(), Call: c.Call}
		item.send = func(ctx context.Context, dryRun bool) error {
			res, err := c.giveUp(ctx, admin, dryRun)
			item.Note = c.afterGivingUp(res)
			return err
		}
		p.Items = append(p.Items, item)
	}
	return p
}

func (c *OpenCall) afterGivingUp(res *nodev1.SettleCallResponse) string {
	result, parks := "it has had no effect, and counts as declined", fmt.Sprintf(`it parks for "writ sinks settle %s"`, c.event.GetDestination().GetKind())
	switch {
	case res.GetRunning():
		result = "its running attempt is the last, and if that leaves it in doubt, " + parks
	case res.GetInDoubt():
		result = "it may have taken effect, so " + parks
	}
	if c.Lane.Info.GetLane().GetStatus() == recordv1.Lane_PAUSED {
		result += " once its lane is resumed"
	}
	return result
}

// giveUp stops the call's attempts, and waits briefly until its lane has acted on that.
func (c *OpenCall) giveUp(ctx context.Context, admin nodev1.AdminServiceClient, dryRun bool) (*nodev1.SettleCallResponse, error) {
	if c.event.GetDirect().GetStarted() != nil && !dryRun {
		if err := c.keepInLane(ctx, admin); err != nil {
			return nil, err
		}
	}
	res, err := admin.SettleCall(ctx, &nodev1.SettleCallRequest{
		Entity: c.event.GetDestination(), EventId: c.GetEventId(), Event: c.event, GiveUp: true, DryRun: dryRun,
	})
	if err != nil || dryRun || c.Lane.Info.GetLane().GetStatus() == recordv1.Lane_PAUSED {
		return res, err
	}
	if _, err := (Change{Action: nodev1.ChangeLaneRequest_REPLAY}).Apply(ctx, admin, &c.Lane); err != nil {
		return nil, fmt.Errorf("the call is given up, but its lane may not have noticed; run this again: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for syncutil.Sleep(ctx, 50*time.Millisecond) {
		shown, _ := showLane(ctx, admin, c.Lane) // the decision is committed in any case
		if lane := shown.GetLane().GetLane(); record.ParkedAsUnknown(lane) || lane.GetConfirmed() >= c.GetLaneSequence() {
			break
		}
	}
	return res, nil
}

// keepInLane makes a call whose direct attempt is running end through its ledger, which would otherwise keep the operator's
// decision for ever. Any change of its lane has that effect.
func (c *OpenCall) keepInLane(ctx context.Context, admin nodev1.AdminServiceClient) error {
	if c.Lane.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE {
		if _, err := (Change{Action: nodev1.ChangeLaneRequest_REPLAY}).Apply(ctx, admin, &c.Lane); err != nil {
			return err
		}
	}
	switch now, err := firstEvent(ctx, admin, c.Lane); {
	case err != nil:
		return err
	case now.GetSequence() != c.event.GetSequence():
		return errors.New("the call has already ended")
	default:
		c.event = now
		return nil
	}
}
