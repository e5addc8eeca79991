package adminclient

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"writ/actors/apps/saga"
	"writ/internal/api/auth"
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

// Plan plans the operation for the lanes that pass a filter.
func (c Change) Plan(ctx context.Context, admin nodev1.AdminServiceClient, filter *nodev1.LaneFilter) (*Plan, error) {
	var lanes []Lane
	which := &nodev1.ListLanesRequest{ParkedOnly: c.Action != nodev1.ChangeLaneRequest_PAUSE, Drained: true, Filter: filter}
	if err := EachLane(ctx, admin, which, func(l Lane) error { lanes = append(lanes, l); return nil }); err != nil {
		return nil, err
	}
	return c.PlanListed(ctx, admin, filter, lanes...), nil
}

// PlanListed is like [Change.Plan], for a caller that has the filter's lanes already. It needs no other shard.
func (c Change) PlanListed(ctx context.Context, admin nodev1.AdminServiceClient, filter *nodev1.LaneFilter, lanes ...Lane) *Plan {
	p := &Plan{Permissions: []auth.Permission{auth.ManageLanes}, Command: c.command(filter), Follows: map[string]string{
		"replay": "Each lane starts again with its first event, in order and under the same ids. If the cause is still there, it parks again.",
		"resume": "The waiting events are delivered in order.",
		"skip":   "The event is dropped permanently, and the entity that emitted it is not told. This cannot be undone. The lane continues with the next event.",
	}[c.verb()]}
	for _, l := range lanes {
		if !c.Fits(l) {
			continue
		}
		from, to := l.Info.GetSource(), l.Info.GetDestination()
		item := &Item{Name: NameOf(from) + " to " + NameOf(to), Lane: l, command: c.command(Only(from, to))}
		item.Revision = fmt.Sprintln(Flags(Only(from, to)), l.State(), l.Info.GetLane().GetConfirmed())
		item.Note, _ = SkippedFirst(ctx, admin, l) // without the note, a skip is repeated, which is harmless
		item.send = func(ctx context.Context, dryRun bool) (err error) {
			if dryRun {
				return c.check(ctx, admin, l)
			}
			if item.Note == "" || !c.SkipsOnly() {
				item.Note, err = c.Apply(ctx, admin, &item.Lane)
			}
			return err
		}
		p.Items = append(p.Items, item)
	}
	return p
}

// PlanDestination plans the part of a pause or a resumption that concerns whole destinations, including their future
// lanes. It has an item only if the filter names nothing but a destination, or if it resumes everything. Its warnings
// name the pauses that it lifts, and after Apply those that remain.
func (c Change) PlanDestination(ctx context.Context, admin nodev1.AdminServiceClient, filter *nodev1.LaneFilter) (*Plan, error) {
	p, resume := &Plan{}, c.Action == nodev1.ChangeLaneRequest_RESUME
	to := &nodev1.PausedDestination{Tenant: filter.GetTenant(), Kind: filter.GetDestinationKind(), Id: filter.GetDestinationId(), Reason: c.Because}
	all := resume && Flags(filter) == "--all"
	if !all && (to.GetKind() == "" || filter.GetSourceKind() != "" || filter.GetReason() != "") || !resume && c.Action != nodev1.ChangeLaneRequest_PAUSE {
		return p, nil
	}
	cluster, err := admin.Status(ctx, &nodev1.StatusRequest{})
	for _, d := range cluster.GetMeta().GetPaused() {
		if all || d.GetTenant() == to.GetTenant() && d.GetKind() == to.GetKind() && d.GetId() == to.GetId() {
			p.Warnings = append(p.Warnings, fmt.Sprintf("All events to %s resume. They were paused with this reason: %s", kindOrEntity(d.GetKind(), d.GetId()), d.GetReason()))
		}
	}
	p.Items = []*Item{{Name: "The destination", Revision: fmt.Sprint(p.Warnings), command: c.command(filter), send: func(ctx context.Context, dryRun bool) error {
		if dryRun {
			return nil
		}
		remaining, err := hold(ctx, admin, to, resume)
		p.Warnings = nil
		for _, d := range remaining {
			p.Warnings = append(p.Warnings, "events to "+kindOrEntity(d.GetKind(), d.GetId())+" are paused, including those in future lanes")
		}
		return err
	}}}
	return p, err
}

func (c Change) verb() string { return strings.ToLower(c.Action.String()) }

func (c Change) command(filter *nodev1.LaneFilter) string {
	if c.Action == nodev1.ChangeLaneRequest_SKIP && c.GoOn {
		return "writ lanes skip " + Flags(filter) + " --replay --yes"
	}
	return "writ lanes " + c.verb() + " " + Flags(filter) + " --yes"
}

// check returns why the operation should not be tried on a lane. A node cannot preview it, so this repeats the rules of
// relay.checkSkip.
func (c Change) check(ctx context.Context, admin nodev1.AdminServiceClient, l Lane) error {
	if l.State() == Unknown {
		return errors.New("a call that may have taken effect must be settled")
	}
	if c.Action != nodev1.ChangeLaneRequest_SKIP {
		return nil
	}
	event, err := firstEvent(ctx, admin, l)
	switch from, request := l.Info.GetSource(), event.GetRequest(); {
	case event.GetAnswers().GetSaga() != "":
		return errors.New("a saga needs this answer, so fix the cause and replay the lane")
	case event.GetDirect().GetAnswer() != nil:
		return errors.New("the call has ended, so replay or resume the lane")
	case request.GetSaga() != "" && !request.GetCommand():
		open, err := Sagas(ctx, admin, &nodev1.ListSagasRequest{Tenant: from.GetTenant(), Kind: from.GetKind(), Id: from.GetId(), Saga: request.GetSaga(), States: saga.OpenStates()})
		if len(open.GetSagas()) > 0 {
			return errors.New(`a saga must learn the outcome of this call, so end it with "writ sinks give-up"`)
		}
		return err
	}
	return err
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
	req := &nodev1.ChangeLaneRequest{Verb: c.Action, Reason: c.Because, Lane: l.name()}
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
