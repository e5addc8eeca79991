package relay

import (
	"context"

	"writ/actors/apps/saga"
	"writ/actors/internal/config"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// A saga cannot take a call out of its lane, because only the destination knows whether the call has begun. So each
// delivery says whether the saga still wants the call, and the destination decides.

// Withdrawn tells a relay that a saga has committed the withdrawal of a call to the given destination.
type Withdrawn struct{ To model.Ref }

// markWithdrawn sets Request.Withdrawal in events that were read from the store.
func markWithdrawn(store config.Store, source model.Ref, events []*recordv1.Row) error {
	var id string
	var timer *recordv1.Timer
	for _, event := range events {
		request := event.GetRequest()
		if request.GetSaga() == "" || request.GetControl() != nil {
			continue
		}
		if request.GetSaga() != id {
			var err error
			id = request.GetSaga()
			if timer, err = store.Timer(source, model.OpenSagaPrefix+id); err != nil {
				return err
			}
		}
		request.Withdrawal = saga.Withdrawal(timer.GetSaga(), request)
	}
	return nil
}

// firstIfWithdrawn returns the next event of a lane if its saga has withdrawn it, and otherwise nil. After an error, the
// lane's next delivery carries the withdrawal.
func (r *relay) firstIfWithdrawn(l *Lane) []*recordv1.Row {
	events, err := r.Store.Rows(r.Ref, l.to, l.applied+1, 1, 0)
	if err != nil || len(events) == 0 || markWithdrawn(r.Store, r.Ref, events) != nil || events[0].GetRequest().GetWithdrawal() == recordv1.Request_WANTED {
		return nil
	}
	return events
}

// withdraw makes a lane deliver its next event now, if that is withdrawn. It also ends the lane's parking, but not an
// operator's pause.
func (r *relay) withdraw(l *Lane) {
	ordinal := ordinalOf(r.Leadership, r.sender.ticks.Load()) // before the lane is read; see job.read
	events := r.firstIfWithdrawn(l)
	if events == nil {
		return
	}
	r.Errors.giveUpDirect(r.Ref, l.to, events[0])
	switch {
	case l.sending != nil:
		l.withdrawn = true
		r.overtake(l, events, ordinal)
	case l.state.status == recordv1.Lane_PARKED || l.awaited():
		if l.state.status != recordv1.Lane_PAUSED && len(l.changes) == 0 {
			resume := &recordv1.LaneUpdate{Source: r.Name, Destination: events[0].GetDestination(), Change: &recordv1.LaneUpdate_Resume{Resume: true}}
			l.changes = append(l.changes, &Change{To: l.to, Update: resume})
		}
	default:
		l.endPause()
	}
}

// overtake sends a copy of a withdrawn event beside the delivery in flight, which may wait for one of a sink's slots.
// That delivery brings the result.
func (r *relay) overtake(l *Lane, events []*recordv1.Row, ordinal []byte) {
	stored, err := r.Store.Lane(r.Ref, l.to)
	if err != nil || events[0].GetRequest().GetCommand() || stored.GetConfirmed() >= events[0].GetLaneSequence() || stored.GetStatus() != recordv1.Lane_ACTIVE {
		return
	}
	if r.sender.checkDirect(r.Leadership, events[0]) != nil {
		return
	}
	req := &nodev1.DeliverRequest{Rows: withOpening(events, stored), Stamp: ordinal}
	r.sender.system.Go(func() {
		ctx, cancel := context.WithTimeout(r.Leadership.Context(), r.cfg.SendTimeout)
		defer cancel()
		_, _ = DeliverOne(ctx, r.cfg.Transport, req)
	})
}
