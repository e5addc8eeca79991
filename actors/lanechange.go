package actors

import (
	"cmp"
	"context"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// laneChange is an operator's change of a lane.
type laneChange struct {
	to     entity.Ref
	update *recordv1.LaneUpdate
	err    error // the commit result
}

// UpdateLane carries out an operator's change of a lane of a shard that this node
// leads: resume, pause or skip. It returns when the change is committed. A skip is
// committed at the destination first; if the second half is lost, repeating the skip
// completes it, and so does the relay when the lane goes on.
func (r *Runtime) UpdateLane(ctx context.Context, number uint32, update *recordv1.LaneUpdate) (err error) {
	switch update.GetChange().(type) {
	case *recordv1.LaneUpdate_Resume, *recordv1.LaneUpdate_Pause, *recordv1.LaneUpdate_Skip:
	default:
		return entity.Errorf(entity.Invalid, "a lane change must be resume, pause or skip")
	}
	source := protoref.Entity(update.GetSource())
	if !validName(source.Tenant, r.cfg.Limits.Name) || !validName(source.Kind, maxKind) || !validName(source.ID, r.cfg.Limits.Name) {
		return entity.Errorf(entity.Invalid, "the lane's source is not a valid entity name")
	}
	destination := protoref.Entity(update.GetDestination())
	if sequence := update.GetSkip(); sequence != 0 {
		taken, err := r.skipThere(ctx, number, source, destination, sequence)
		if err != nil {
			return err
		}
		if taken {
			defer func() {
				if err != nil {
					err = entity.Errorf(entity.OutcomeUnknown, "%v has skipped the row, but its lane may not have recorded that (%v): repeat the skip", destination, err)
				}
			}()
		}
	}
	c := newCall(ctx)
	c.ref = source
	c.work = &laneChange{to: destination, update: update}
	_, err = r.enter(ctx, number, c)
	return err
}

// skipThere makes the destination of a lane mark the lane's first row as
// applied and skipped. This precedes the lane's own record because copies of
// the row may be in a mailbox or on the network, and whichever arrives first
// decides. taken is false if there is nothing to mark; Apply then refuses the
// lane's record or finds it already done.
func (r *Runtime) skipThere(ctx context.Context, number uint32, source, destination entity.Ref, sequence uint64) (taken bool, err error) {
	s := r.shard(number)
	if s == nil {
		return false, r.errNoReplica(number)
	}
	lane, err := s.store.Lane(source, destination)
	if err != nil || lane.GetConfirmed()+1 != sequence {
		return false, err
	}
	rows, err := s.store.Rows(source, destination, sequence, 1, 0)
	if err != nil || len(rows) == 0 || rows[0].GetLaneSequence() != sequence || rows[0].GetEvent() == nil {
		return false, err
	}
	rows[0].Event = nil
	ctx, cancel := context.WithTimeout(ctx, r.cfg.SendTimeout)
	defer cancel()
	answer, err := deliverOne(ctx, r.cfg.Courier, &nodev1.DeliverRequest{Rows: rows})
	switch {
	case err != nil:
		return false, entity.Errorf(entity.OutcomeUnknown, "whether %v has skipped the row is not known (%v): repeat the skip", destination, err)
	case answer.GetApplied() < sequence:
		return false, entity.Errorf(entity.NotExecuted, "%v has applied the lane only up to row %d, so row %d cannot be skipped: run writ audit --deep for details",
			destination, answer.GetApplied(), sequence)
	case answer.GetSkipped() != sequence:
		return false, entity.Errorf(entity.Invalid, "%v has applied row %d: replay or resume the lane, and it will be confirmed", destination, sequence)
	}
	return true, nil
}

// deliverOne sends a batch of one lane.
func deliverOne(ctx context.Context, by Transport, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, trouble error) {
	req := &nodev1.DeliverBatchRequest{Shard: lane.GetShard(), Lanes: []*nodev1.DeliverRequest{lane}}
	err := by.DeliverBatch(ctx, req, func(_ int, a *nodev1.DeliverResponse, err error) { answer, trouble = a, err })
	if answer == nil {
		return nil, cmp.Or(trouble, err, errNoAnswer)
	}
	return answer, nil
}

// changeLane hands the change to the lane's owner. The call stays here, so that it is
// answered however the relay ends.
func (a *activation) changeLane(c *call, change *laneChange) {
	if a.out.changes == nil {
		a.out.changes = map[*laneChange]*call{}
	}
	a.out.changes[change] = c
	a.giveRelay(change)
}

func (a *activation) laneChanged(change *laneChange) {
	if c := a.out.changes[change]; c != nil { // word of the relay's end overtakes its messages
		delete(a.out.changes, change)
		c.answer(nil, change.err)
	}
}

// changed handles the commit result of an operator's change, and restarts the
// lane.
func (r *relay) changed(l *lane, err error) {
	change := shift(&l.changes)
	change.err = err
	if entity.ReasonOf(err) != entity.NotExecuted {
		r.reload(l)
		r.release(l)
		l.decision = nil
		if l.sending != nil {
			l.sending.outdated.Store(true)
		}
	}
	r.rt.send(r.owner, change)
}
