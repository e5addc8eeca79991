package saga

import (
	"errors"
	"fmt"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

var (
	errIrreversible = errors.New("an irreversible request has taken effect, so it cannot be undone")
	errFinished     = errors.New("it has finished, and only its parent can undo it: change the parent instead")
)

// ChangeRequest is an operator's request, with what the node has found out for it.
type ChangeRequest struct {
	*nodev1.ChangeSagaRequest
	// Parent is as in [Change].
	Parent *Parent
}

// Change is an operator's decision on a saga.
type Change struct {
	Action nodev1.ChangeSagaRequest_Action
	// Call is the number of the call to settle, or 0.
	Call uint32
	// Epoch is the cluster's current one.
	Epoch uint64
	// Parent is nil unless the saga is a child, and its parent's shard has answered.
	Parent *Parent
	// Lost reports whether an open call may never be answered.
	Lost func(*recordv1.SagaCall) bool
	// Reply returns the reply of a call that has taken effect: the one that the operator has supplied, or for a retry
	// the one that could not be read.
	Reply func(Place) (*recordv1.Payload, error)
}

// Change carries out an operator's decision on an open saga. After an error, the saga must be discarded.
func (m *Machine) Change(c Change) error {
	switch c.Action {
	case nodev1.ChangeSagaRequest_CONTINUE, nodev1.ChangeSagaRequest_UNDO:
		return m.releaseByOperator(c.Action == nodev1.ChangeSagaRequest_UNDO, c.Epoch, c.Parent)
	case nodev1.ChangeSagaRequest_SETTLE_HAPPENED, nodev1.ChangeSagaRequest_SETTLE_FAILED:
		return m.settle(c)
	case nodev1.ChangeSagaRequest_ABANDON:
		if m.Held { // its handler must run
			m.Held, m.ReleasedEpoch = false, c.Epoch
		}
		m.abandon(Refuse(model.SagaAbandoned, "an operator has abandoned the saga, so some of its effects may remain"))
		return nil
	case nodev1.ChangeSagaRequest_CANCEL:
		if m.Failure != nil && !m.Held {
			return fmt.Errorf(`it has already stopped with %s, so cancelling it changes nothing: "writ sagas show" says what it waits for`, m.Failure.GetReason())
		}
		return m.unlessHeld(m.cancelByOperator)
	case nodev1.ChangeSagaRequest_RETRY:
		return m.unlessHeld(func() error { return m.retry(c) })
	case nodev1.ChangeSagaRequest_SKIP:
		return m.unlessHeld(m.skip)
	case nodev1.ChangeSagaRequest_ACTION_UNSPECIFIED:
	}
	return errors.New("the request names no known action")
}

func (m *Machine) unlessHeld(change func() error) error {
	if m.Held {
		return errors.New("it is held after a restore: find out what the old cluster has done, then continue or undo it")
	}
	return change()
}

func (m *Machine) cancelByOperator() error {
	switch {
	case m.Irreversible:
		return errIrreversible
	case m.AwaitsParent:
		return errFinished
	}
	m.Cancel("an operator")
	return nil
}

// isRefusedForGood reports whether a saga can neither handle a refusal nor be undone.
func isRefusedForGood(s *recordv1.Saga) bool {
	refusal, _ := refusalOf(lastStep(s))
	return s.GetIrreversible() && s.GetAbandoning() == nil && refusal != nil && lastStep(s).GetOtherwise() == ""
}

// blocks reports whether a call's refusal needs an operator.
func blocks(s *recordv1.Saga, at Place) bool {
	return isRefused(at.Call) && (at.Undo || isRefusedForGood(s))
}

func (m *Machine) retry(c Change) error {
	if step := lastStep(m.Saga); isRefusedForGood(m.Saga) && step.GetRefusal() != nil {
		step.Refusal, step.Until = nil, later(m.Now, step.GetDuration())
		if step.GetAction() == recordv1.SagaStep_REJECT {
			m.Steps = m.Steps[:len(m.Steps)-1]
		}
		return nil
	}
	retried := m.FailingSince != 0
	for _, at := range Pending(m.Saga) {
		switch {
		case at.Call.GetState() == recordv1.SagaCall_UNREADABLE:
			reply, err := c.Reply(at)
			if err != nil {
				return err
			}
			m.record(at, Answer{State: recordv1.SagaCall_DONE, Reply: reply})
		case !blocks(m.Saga, at):
			continue
		case at.Call.GetKind() == "": // the undo's handler has rejected
			m.Steps[at.Step].Requests[at.Position].Undo = nil
		default:
			plan(at.Call)
			at.Call.Retries++
		}
		retried = true
	}
	if !retried {
		return errors.New("it has no failing step, refused request or unreadable reply to retry")
	}
	return nil
}

func (m *Machine) skip() error {
	r, at := nextUndo(m.Saga)
	switch {
	case m.State != recordv1.Saga_UNDOING || r == nil:
		return errors.New("it has no undo to skip")
	case at.Call == nil && m.FailingSince+m.NotBefore != 0:
		m.PlannedUndo(&recordv1.SagaCall{State: recordv1.SagaCall_SKIPPED, AnsweredAt: m.Now})
	case blocks(m.Saga, at) || at.Call.GetState() == recordv1.SagaCall_POSTPONED:
		at.Call.State, at.Call.AnsweredAt = recordv1.SagaCall_SKIPPED, m.Now
	default:
		return errors.New("its undo may still take effect: only one that was rejected or postponed, or whose handler fails, can be skipped")
	}
	return nil
}

func (m *Machine) settle(c Change) (err error) {
	happened := c.Action == nodev1.ChangeSagaRequest_SETTLE_HAPPENED
	var found []Place
	for _, at := range Pending(m.Saga) {
		lost := at.Call.GetState() == recordv1.SagaCall_OPEN && c.Lost(at.Call)
		// A refused call can be settled as happened, if an operator has done its work by hand.
		if (c.Call == 0 || c.Call == at.Call.GetNumber()) && (needsVerdict(at.Call) || lost || (happened && blocks(m.Saga, at))) {
			found = append(found, at)
		}
	}
	answer := Answer{State: recordv1.SagaCall_DONE, Settled: true}
	switch {
	case len(found) == 0 && m.Restore != nil:
		return errors.New(`it has no such call to settle; a call that is still in its lane is settled with "writ sinks settle", and if the sink has no record of it, see docs/operate/disaster-recovery.md#calls-without-a-record`)
	case len(found) == 0:
		return errors.New(`it has no such call to settle; a sink's unknown call is settled with "writ sinks settle"`)
	case len(found) > 1:
		return fmt.Errorf("it has %d calls to settle: give the number of one", len(found))
	case happened:
		answer.Reply, err = c.Reply(found[0])
		if IsHeldBack(found[0].Call) { // it may have begun a child, which the saga did not know when it was released
			m.control(found[0], recordv1.SagaControl_CONTINUE_HELD)
		}
	case IsHeldBack(found[0].Call):
		m.endDoubt(found[0])
		plan(found[0].Call)
		return nil
	case found[0].Call.GetState() == recordv1.SagaCall_UNREADABLE:
		return errors.New("the call has taken effect: settle it as happened, and supply its reply")
	default:
		answer.State, answer.Refusal = recordv1.SagaCall_REFUSED, Refuse(model.RequestSkipped, "an operator has settled the request as failed")
	}
	m.record(found[0], answer)
	return err
}
