package relay

import (
	"cmp"
	"context"

	"writ/actors/internal/config"
	"writ/actors/internal/small"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Change is an operator's request to pause or resume a lane, or to skip its first event. The field To is the
// lane's destination. A Change without an Update only ends the lane's backoff.
type Change struct {
	To     model.Ref
	Update *recordv1.LaneUpdate
	Err    error // the commit result
}

// SkipAtDestination asks a lane's destination to skip the lane's first unacknowledged event. Call it before
// committing the skip at the emitter. Copies of the event may still be in a mailbox or on the network, so
// only the destination can decide whether the event is applied or skipped.
//
// It returns false and no error if the event with the given sequence number is not the first one waiting in
// the lane. The caller may still propose the skip at the emitter, whose state machine then either refuses it
// or finds that it is already done.
func (s *Sender) SkipAtDestination(
	ctx context.Context, leadership config.Leadership, store config.Store, source, destination model.Ref, sequence uint64,
) (taken bool, err error) {
	// Take the delivery's ordinal before reading the lane. Otherwise the ordinal could be newer than a purge of
	// the destination's applied mark, and a duplicate would go unrecognized; see job.read.
	cfg, ordinal := s.cfg, ordinalOf(leadership, s.ticks.Load())
	lane, err := store.Lane(source, destination)
	if err != nil || lane.GetConfirmed()+1 != sequence {
		return false, err
	}
	events, err := store.Rows(source, destination, sequence, 1, 0)
	if err != nil || len(events) == 0 || events[0].GetLaneSequence() != sequence || events[0].GetEvent() == nil {
		return false, err
	}
	if err := cmp.Or(checkSkip(store, source, events[0]), s.checkDirect(leadership, events[0])); err != nil {
		return false, err
	}
	if r := events[0].GetRequest(); r.GetCommand() {
		r.Skipped = events[0].GetEvent()
	}
	events[0].Event = nil
	ctx, cancel := context.WithTimeout(ctx, cfg.SendTimeout)
	defer cancel()
	answer, err := DeliverOne(ctx, cfg.Transport, &nodev1.DeliverRequest{Rows: withOpening(events, lane), Stamp: ordinal})
	switch {
	case err != nil:
		return false, model.Errorf(model.OutcomeUnknown,
			"whether %v has skipped the event is not known (%v): repeat the skip", destination, err)
	case answer.GetApplied() < sequence:
		return false, model.Errorf(model.NotExecuted,
			"%v has applied the lane only up to event %d, so event %d cannot be skipped: run writ audit --deep for details",
			destination, answer.GetApplied(), sequence)
	case answer.GetSkipped() != sequence:
		return false, model.Errorf(model.Invalid,
			"%v has applied event %d: replay or resume the lane, and it will be acknowledged", destination, sequence)
	}
	return true, nil
}

// DeliverInstead delivers another payload as a lane's first unacknowledged event, which has the given sequence number.
// The destination applies each number once, so the stored event then counts as a duplicate.
func (s *Sender) DeliverInstead(
	ctx context.Context, leadership config.Leadership, store config.Store, source, destination model.Ref, sequence uint64, event *recordv1.Payload,
) error {
	ordinal := ordinalOf(leadership, s.ticks.Load()) // before the lane is read, as in SkipAtDestination
	lane, err := store.Lane(source, destination)
	if err != nil {
		return err
	}
	events, err := store.Rows(source, destination, sequence, 1, 0)
	if err != nil {
		return err
	}
	if lane.GetConfirmed()+1 != sequence || len(events) == 0 || events[0].GetLaneSequence() != sequence || events[0].GetEvent() == nil {
		return model.Errorf(model.Invalid, "event %d is no longer the first waiting event of the lane", sequence)
	}
	events[0].Event = event
	ctx, cancel := context.WithTimeout(ctx, s.cfg.SendTimeout)
	defer cancel()
	switch answer, err := DeliverOne(ctx, s.cfg.Transport, &nodev1.DeliverRequest{Rows: withOpening(events, lane), Stamp: ordinal}); {
	case err != nil:
		return model.Errorf(model.OutcomeUnknown, "whether %v has applied the event is not known (%v): repeat the command", destination, err)
	case answer.GetApplied() < sequence:
		return model.Errorf(model.Invalid, "%v has not applied the event: %s", destination, cmp.Or(answer.GetRefusal().GetReason(), "run writ audit --deep for details"))
	}
	return nil
}

// checkSkip refuses a skip that would leave a saga without its answer. An entity answers a skipped request itself.
func checkSkip(store config.Store, source model.Ref, event *recordv1.Row) error {
	if id := event.GetAnswers().GetSaga(); id != "" {
		return model.Errorf(model.Invalid,
			`the event is an answer that saga %s needs: fix the cause, or end the saga with "writ sagas abandon", and then replay the lane`, id)
	}
	if event.GetDirect().GetAnswer() != nil {
		return model.Errorf(model.Invalid, "the call has ended: replay or resume the lane, and it will be acknowledged")
	}
	if r := event.GetRequest(); r.GetSaga() != "" && !r.GetCommand() {
		if open, err := store.Timer(source, model.OpenSagaPrefix+r.GetSaga()); open == nil { // it is abandoned
			return err
		}
		return model.Errorf(model.Invalid,
			`saga %s must learn whether this call has taken effect: end the call with "writ sinks give-up" or "writ sinks settle"`, r.GetSaga())
	}
	return nil
}

// DeliverOne sends the delivery of a single lane as a batch of its own, and returns the destination's answer.
func DeliverOne(
	ctx context.Context, by config.Transport, lane *nodev1.DeliverRequest,
) (answer *nodev1.DeliverResponse, transient error) {
	req := &nodev1.DeliverBatchRequest{Shard: lane.GetShard(), Lanes: []*nodev1.DeliverRequest{lane}}
	err := by.DeliverBatch(ctx, req, func(_ int, a *nodev1.DeliverResponse, err error) { answer, transient = a, err })
	if answer == nil || transient != nil {
		return nil, cmp.Or(transient, err, ErrNoAnswer)
	}
	return answer, nil
}

// changed handles the result of committing an operator's change to a lane, such as a pause or a skip. Unless
// the change certainly had no effect, it reloads the lane from the store and restarts delivery. It then
// passes the result to the relay's owner.
func (r *relay) changed(l *Lane, err error) {
	change := small.Shift(&l.changes)
	change.Err = err
	if model.ReasonOf(err) != model.NotExecuted {
		r.reload(l)
		r.release(l)
		l.verdict = nil
		if l.sending != nil {
			l.sending.outdated.Store(true)
		}
	}
	r.sender.system.Send(r.Owner, change)
}
