package saga

import (
	"cmp"
	"slices"

	"writ/base/metastate"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// A forced recovery takes shards from different moments. An entity may then have executed a request that its saga has
// yet to make, and an open call may never be answered. This file leaves both to an operator's verdict.

// lossesAt returns the findings of the recoveries whose former clusters may have made a call.
func (m *Machine) lossesAt(at Place) (found []*nodev1.LaneLosses) {
	if at.Call.GetQuery() {
		return nil
	}
	for _, losses := range m.Restore.GetLosses() {
		fence := cmp.Or(losses.GetFencedAt(), metastate.FenceTime(m.Restore))
		began := m.Epoch < losses.GetEpoch() || m.CausedAt <= fence
		if began && (m.Steps[at.Step].GetEarliest() <= fence || m.Restore.GetPaused()) {
			found = append(found, losses)
		}
	}
	return found
}

func (m *Machine) destination(call *recordv1.SagaCall) model.Ref {
	return model.Ref{Tenant: m.Entity.Tenant, Kind: call.GetKind(), ID: call.GetId()}
}

// holdBack makes an unsent call wait for a verdict if its destination may have executed it, and reports whether it did.
// A sink judges repetitions by their keys, and a child cannot run its own undos twice.
func (m *Machine) holdBack(at Place) bool {
	call := at.Call
	if !isUnsent(call) || call.GetSink() || (at.Undo && m.request(at).GetOwnUndos()) {
		return false
	}
	forgotten := metastate.Loss{Source: m.Entity, Destination: m.destination(call), AtSource: true}
	for _, losses := range slices.Backward(m.lossesAt(at)) {
		if call.GetDoubtedEpoch() >= losses.GetEpoch() || !metastate.MayInclude(losses, forgotten) {
			continue
		}
		plan(call)
		m.Calls++
		call.Number = m.Calls // a child that the old cluster has begun knows its parent's call by this number
		call.State = recordv1.SagaCall_UNKNOWN
		call.SentAt = 0
		call.Doubted = true
		call.DoubtedEpoch = losses.GetEpoch()
		call.Refusal = Refuse(model.RequestUnanswered, "it was not sent, because its destination may have executed it before the forced recovery")
		return true
	}
	return false
}

// doubtPending marks the calls of a held saga that a recovery may have lost or forgotten.
func (m *Machine) doubtPending() {
	for _, at := range Pending(m.Saga) {
		if m.holdBack(at) || at.Call.GetState() != recordv1.SagaCall_OPEN {
			continue
		}
		request := metastate.Loss{Source: m.Entity, Destination: m.destination(at.Call)}
		answer := metastate.Loss{Source: request.Destination, Destination: m.Entity}
		at.Call.MaybeLost = slices.ContainsFunc(m.lossesAt(at), func(losses *nodev1.LaneLosses) bool {
			return metastate.MayInclude(losses, request) || metastate.MayInclude(losses, answer)
		})
	}
}

func isMaybeLost(call *recordv1.SagaCall) bool {
	return call.GetMaybeLost() && call.GetState() == recordv1.SagaCall_OPEN
}

// isInDoubt reports whether a recovery has left a call to an operator's verdict. A call that is still in its lane cannot be
// settled, so its time limits apply. It keeps its mark, because the destination may acknowledge it without an answer.
func (m *Machine) isInDoubt(call *recordv1.SagaCall) bool {
	return IsHeldBack(call) || isMaybeLost(call) && (m.InLane == nil || !m.InLane(call))
}

// isAtDoubt reports whether a recovery has put a request of the saga's latest step in doubt.
func (m *Machine) isAtDoubt() bool {
	return m.Restore != nil && slices.ContainsFunc(lastStep(m.Saga).GetRequests(), func(r *recordv1.SagaRequest) bool { return m.isInDoubt(r.GetCall()) })
}

// runningDeadline returns the saga's deadline, or 0 while a recovery's doubt suspends it. The old cluster may have
// finished in time, and this one would undo the saga without knowing the later calls.
func (m *Machine) runningDeadline() int64 {
	if m.isAtDoubt() {
		return 0
	}
	return m.Deadline
}

// endDoubt restarts the deadline when a call that may have suspended it gets its answer or its verdict.
func (m *Machine) endDoubt(at Place) {
	if (IsHeldBack(at.Call) || isMaybeLost(at.Call)) && m.State == recordv1.Saga_RUNNING {
		m.Deadline = later(m.Now, m.TimeLimit)
	}
	at.Call.MaybeLost = false
}

// IsMisdirected reports whether an answer has the number of an open call to another destination. A recovered saga that
// takes another way than in the old cluster uses the numbers again.
func (m *Machine) IsMisdirected(number uint32, from *recordv1.Ref) bool {
	if len(m.Restore.GetLosses()) == 0 || from == nil {
		return false
	}
	call := m.OpenCall(number).Call
	return call != nil && (call.GetKind() != from.GetKind() || call.GetId() != from.GetId())
}
