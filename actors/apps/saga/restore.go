package saga

import (
	"errors"

	"writ/base/metastate"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// IsHeld reports whether a saga must wait for an operator, because the cluster before the latest restore may have
// continued it. The restore is nil if there was none. Any entity can pass work on to a sink, so in a cluster with
// sinks every saga can reach one.
func IsHeld(s *recordv1.Saga, latest *nodev1.Restore) bool {
	if s.GetOrphaned() && s.GetAwaitsParent() {
		return true
	}
	return IsOpen(s) && max(s.GetEpoch(), s.GetReleasedEpoch()) < latest.GetEpoch() && (s.GetReachesSink() || len(latest.GetSinks()) > 0 || metastate.WasForced(latest))
}

// releaseByOperator continues or undoes a held saga.
func (m *Machine) releaseByOperator(undo bool, epoch uint64, parent *Parent) error {
	switch {
	case parent != nil && !parent.Knows && m.Restore != nil:
		return m.releaseOrphan(undo, epoch, parent)
	case !m.Held:
		return errors.New("it is not held")
	case undo && m.Irreversible:
		return errIrreversible
	case undo && m.AwaitsParent:
		return errFinished
	}
	m.release(undo, epoch, "an operator")
	return nil
}

// release ends the hold of a saga and of its descendants. "by" says who has undone it.
func (m *Machine) release(undo bool, epoch uint64, by string) {
	if m.Held {
		defer m.doubtPending() // last, because this function can plan calls again
	}
	m.Held, m.ReleasedEpoch = false, epoch
	m.Orphaned = false
	if undo {
		m.doubtUndos()
		m.resumeChildren(recordv1.SagaControl_UNDO_HELD)
		m.Cancel(by)
		return
	}
	m.resumeChildren(recordv1.SagaControl_CONTINUE_HELD)
	if !m.MayGoOn() || (m.Failure != nil && !m.isAtIrreversible()) { // a child's report decides by itself
		return
	}
	m.Failure = nil // an irreversible request may have overridden it in the old cluster
	// The old cluster may have finished in time. If the time of the outage counted, this one would undo the saga
	// without knowing the later calls.
	step := lastStep(m.Saga)
	m.Deadline, m.FailingSince = later(m.Now, m.TimeLimit), 0
	if Awaits(m.Saga, step.GetThen()) {
		step.Until = later(m.Now, step.GetDuration())
	}
	for _, at := range Pending(m.Saga) {
		at.Call.Withdrawing = false
		if call := at.Call; !call.GetSink() && (call.GetExpired() || isUnsent(call) || isOpenQuery(call)) {
			plan(call)
		} else if m.givesUpAt(at) != Never {
			call.SentAt = m.Now
		}
	}
}

// doubtUndos notes if the old cluster may have finished this saga, and then reversed it with an ancestor's undo.
func (m *Machine) doubtUndos() {
	if !m.hasOnlyOwnUndos() && (m.MayGoOn() || m.AwaitsParent) {
		m.UndosInDoubt = true
	}
}

// doubtUndo holds an undo back for an operator's verdict, if the old cluster may have made it under another key.
func (m *Machine) doubtUndo(at Place) {
	if undo := at.Call; m.UndosInDoubt && undo.GetSink() && !undo.GetDoubted() && undo.GetState() == recordv1.SagaCall_PLANNED {
		m.Calls++
		undo.State, undo.Number, undo.Doubted = recordv1.SagaCall_UNKNOWN, m.Calls, true
		undo.Refusal = Refuse(model.RequestUnanswered, "it was not sent, because the old cluster may have reversed the request with the undo of the saga's parent")
	}
}

// IsHeldBack reports whether a call waits for a verdict without having been sent.
func IsHeldBack(call *recordv1.SagaCall) bool {
	return call.GetDoubted() && call.GetState() == recordv1.SagaCall_UNKNOWN && call.GetSentAt() == 0
}

// noteSleep raises Saga.Earliest after a step, if that was a sleep. The old cluster had to sleep too.
func (m *Machine) noteSleep(step *recordv1.SagaStep) {
	r := m.Restore
	if r == nil || step.GetAction() != recordv1.SagaStep_SLEEP {
		return
	}
	began := step.GetAt()
	if began > r.GetRestoredAt() { // it is not in the backup, so the old cluster may have begun it right after that
		began = max(m.Earliest, min(m.CausedAt, r.GetRestoredAt()), min(r.GetCutAt(), r.GetRestoredAt()))
	}
	m.Earliest = max(m.Earliest, later(began, step.GetDuration()))
}
