package saga

import (
	"slices"
	"time"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// A saga waits only for the answers that decide what it must undo. It gives up the other calls, and withdraws those
// that their destination has not begun. The calls are already in their lanes, so the relay asks [Withdrawal] for each.

// remindEvery is how often a saga tells a lane again of a call that it has given up, while an undo waits behind that.
// A crash can lose the first notice, and a parked lane does nothing by itself.
const remindEvery = time.Minute

// IsDispensable reports whether a saga that stops can do without the answer to a request.
func IsDispensable(r *recordv1.SagaRequest) bool {
	return r.GetUndoAnyway() || (!hasUndo(r) && !r.GetIrreversible())
}

// Withdrawal says whether a saga still wants a call that is in its lane. The saga is nil if it has ended.
func Withdrawal(s *recordv1.Saga, sent *recordv1.Request) recordv1.Request_Withdrawal {
	for at, r := range requests(s) {
		switch call := at.Call; {
		case call.GetNumber() != sent.GetCall() || sent.GetCall() == 0:
		case call.GetState() == recordv1.SagaCall_GIVEN_UP, call.GetWithdrawing() && r.GetUndoAnyway(): // see becomeIrreversible
			return recordv1.Request_GIVEN_UP
		case call.GetWithdrawing():
			return recordv1.Request_IF_UNSENT
		default:
			return recordv1.Request_WANTED
		}
	}
	if sent.GetDispensable() {
		return recordv1.Request_GIVEN_UP
	}
	return recordv1.Request_WANTED
}

// withdraw ends a request of a saga that has stopped, as far as that is safe.
func (m *Machine) withdraw(at Place) {
	switch call := at.Call; {
	case isUnsent(call):
		call.State = recordv1.SagaCall_WITHDRAWN
	case isDefinite(call):
	case IsDispensable(m.request(at)):
		m.giveUp(at, nil)
	case call.GetState() == recordv1.SagaCall_OPEN && !call.GetWithdrawing():
		call.Withdrawing = true
		m.tellDestination(at)
	}
}

func (m *Machine) giveUp(at Place, why *recordv1.Refusal) {
	if at.Call.GetState() == recordv1.SagaCall_OPEN && !at.Call.GetQuery() {
		m.tellDestination(at)
	}
	at.Call.State, at.Call.AnsweredAt = recordv1.SagaCall_GIVEN_UP, m.Now
	at.Call.Reply, at.Call.Refusal = nil, why
}

func (m *Machine) tellDestination(at Place) {
	m.Withdrawn = append(m.Withdrawn, at)
	m.control(at, recordv1.SagaControl_CANCEL)
}

// givesUpAt returns when a call is given up at its own timeout, or Never.
func (m *Machine) givesUpAt(at Place) int64 {
	if at.Undo || !m.request(at).GetGiveUp() || isDefinite(at.Call) || at.Call.GetState() == recordv1.SagaCall_PLANNED || m.isInDoubt(at.Call) {
		return Never
	}
	return later(at.Call.GetSentAt(), at.Call.GetTimeout())
}

// checkUnanswered applies the options of requests for which nobody must find out an unknown outcome.
func (m *Machine) checkUnanswered() {
	for _, at := range Pending(m.Saga) {
		switch over := m.reached(m.givesUpAt(at)) && m.givesUpAt(at) != Never; {
		case over && isUnsent(at.Call):
			m.record(at, Answer{State: recordv1.SagaCall_REFUSED, Refusal: Refuse(model.RequestExpired, "the request was not executed by its timeout")})
		case over:
			m.giveUp(at, Refuse(model.RequestUnanswered, "the request was not answered by its timeout, so its outcome is unknown"))
		case at.Call.GetState() == recordv1.SagaCall_UNKNOWN && m.request(at).GetUndoAnyway() && !IsHeldBack(at.Call):
			// A recovery could finish the saga, and would leave the effect in place.
			m.stop(Refuse(model.RequestUnanswered, "the outcome of a request was unknown, so it was undone"))
		}
	}
}

// followsGivenUp reports whether an undo is in the same lane to a sink as a call that was given up.
func (m *Machine) followsGivenUp(undo Place) bool {
	c := undo.Call
	if !undo.Undo || !c.GetSink() || c.GetState() != recordv1.SagaCall_OPEN {
		return false
	}
	for at := range requests(m.Saga) {
		if at.Call.GetState() == recordv1.SagaCall_GIVEN_UP && at.Call.GetKind() == c.GetKind() && at.Call.GetId() == c.GetId() {
			return true
		}
	}
	return false
}

// LanesToTell returns a call for each lane that must learn of a withdrawal once the saga is committed.
func (m *Machine) LanesToTell() []Place {
	waiting := slices.DeleteFunc(Pending(m.Saga), func(at Place) bool { return m.Held || !m.followsGivenUp(at) })
	return append(waiting, m.Withdrawn...)
}
