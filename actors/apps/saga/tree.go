package saga

import (
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// A saga that another one has requested is its child. The parent controls it with messages that follow the request in
// the same lane, so none can arrive before the child has begun.

// Control is a message to the child that a call may have begun.
type Control struct {
	To     Place
	Action recordv1.SagaControl_Action
}

func (m *Machine) control(to Place, action recordv1.SagaControl_Action) {
	if !to.Call.GetSink() && !to.Call.GetQuery() {
		m.Controls = append(m.Controls, Control{to, action})
	}
}

// awaitsUndo reports whether the child of a request may have finished, and still keeps its undos.
func awaitsUndo(r *recordv1.SagaRequest) bool {
	state := r.GetCall().GetState()
	began := state == recordv1.SagaCall_OPEN || state == recordv1.SagaCall_DONE || needsVerdict(r.GetCall())
	return r.GetOwnUndos() && began && (r.GetUndo().GetState() != recordv1.SagaCall_DONE || r.GetUndo().GetSettled())
}

// controlsChild reports whether an open saga passes decisions on to the child of a request.
func controlsChild(r *recordv1.SagaRequest) bool {
	state := r.GetCall().GetState()
	return state == recordv1.SagaCall_OPEN || state == recordv1.SagaCall_GIVEN_UP || awaitsUndo(r)
}

func (m *Machine) releaseChildren() {
	for at, r := range requests(m.Saga) {
		if awaitsUndo(r) {
			m.control(at, recordv1.SagaControl_RELEASE)
		}
	}
}

// resumeChildren passes an operator's decision after a restore on to the saga's children.
func (m *Machine) resumeChildren(action recordv1.SagaControl_Action) {
	for at, r := range requests(m.Saga) {
		if controlsChild(r) {
			m.control(at, action)
		}
		if undo := r.GetUndo(); undo.GetState() == recordv1.SagaCall_OPEN && !r.GetOwnUndos() { // an undo is never undone
			m.control(Place{at.Step, at.Position, true, undo}, recordv1.SagaControl_CONTINUE_HELD)
		}
	}
}

// Describe returns what a destination must know of a call, apart from its message.
func (m *Machine) Describe(at Place) *recordv1.Request {
	r, out := m.request(at), &recordv1.Request{Saga: m.Id, Call: at.Call.GetNumber(), Query: at.Call.GetQuery()}
	switch {
	case at.Undo && m.State == recordv1.Saga_RUNNING:
		out.Control = &recordv1.SagaControl{Action: recordv1.SagaControl_REPORT, Call: r.GetCall().GetNumber()}
	case at.Undo && r.GetOwnUndos():
		out.Control = &recordv1.SagaControl{Action: recordv1.SagaControl_UNDO, Call: r.GetCall().GetNumber()}
	case at.Undo:
		out.Undo = !at.Call.GetSink()
	default:
		out.Dispensable, out.UndoAnyway = IsDispensable(r), r.GetUndoAnyway()
		namesUndo := !r.GetOwnUndos() && (r.GetUndo() != nil || r.GetUndoStep() != "")
		out.OwnUndos, out.OnlyOwnUndos = r.GetOwnUndos(), !at.Call.GetSink() && !namesUndo && m.hasOnlyOwnUndos()
	}
	return out
}

// hasOnlyOwnUndos reports whether no ancestor has an undo of its own for this saga's requests.
func (m *Machine) hasOnlyOwnUndos() bool {
	by := m.RequestedBy.GetRequest()
	return by.GetSaga() == "" || by.GetOnlyOwnUndos()
}

// HasFinished reports whether a step has finished a saga, whatever has become of it since.
func HasFinished(s *recordv1.Saga) bool { return lastStep(s).GetAction() == recordv1.SagaStep_FINISH }

// IsChild reports whether a saga was begun by the call that a parent's control names.
func IsChild(s *recordv1.Saga, control *recordv1.Row) bool {
	by, request := s.GetRequestedBy(), control.GetRequest()
	return by.GetRequest().GetSaga() == request.GetSaga() && by.GetRequest().GetCall() == request.GetControl().GetCall() &&
		proto.Equal(by.GetSource(), control.GetSource())
}

// Obey applies a parent's control, and returns the refusal of an undo that cannot run. epoch is that of the latest
// restore.
func (m *Machine) Obey(control *recordv1.Row, epoch uint64) *recordv1.Refusal {
	action := control.GetRequest().GetControl().GetAction()
	if m.Orphaned {
		m.Orphaned = false
		m.Held = IsHeld(m.Saga, m.Restore)
	}
	if m.Held && (action == recordv1.SagaControl_CANCEL || action == recordv1.SagaControl_UNDO) {
		m.doubtUndos() // the old cluster may have gone another way
	}
	switch action {
	case recordv1.SagaControl_CANCEL:
		// A child in doubt must first come as far as in the old cluster. Its parent waits, and then undoes all of it.
		if !m.isAtDoubt() || m.RequestedBy.GetRequest().GetDispensable() {
			m.Cancel("its parent")
		}
	case recordv1.SagaControl_UNDO:
		switch {
		case m.Irreversible:
			return Refuse(model.SagaIrreversible, "the child has made an irreversible request, so it cannot be undone")
		case !m.AwaitsParent && m.UndoneBy == nil:
			return Refuse(model.SagaNotRunning, "the child has not finished")
		case m.AwaitsParent:
			m.undoFinished("its parent")
		}
		m.UndoneBy = control
	case recordv1.SagaControl_REPORT:
		m.AskedBy = control
	case recordv1.SagaControl_RELEASE:
		m.leaveParent()
	case recordv1.SagaControl_CONTINUE_HELD, recordv1.SagaControl_UNDO_HELD:
		// A decision from before the latest restore says nothing of what the cluster did afterwards.
		if control.GetEpoch() >= epoch && (m.Held || action == recordv1.SagaControl_UNDO_HELD) {
			m.release(action == recordv1.SagaControl_UNDO_HELD && !m.Irreversible, epoch, "its parent")
		}
	case recordv1.SagaControl_ACTION_UNSPECIFIED:
	}
	return nil
}

// undoFinished begins the undos of a child that waits for its parent. "by" says who has asked for them.
func (m *Machine) undoFinished(by string) {
	m.Failure = Refuse(model.SagaCancelled, by+" has undone the saga")
	m.beginUndoing()
}

// leaveParent lets a child complete without its parent.
func (m *Machine) leaveParent() {
	m.RequestedBy.Request.OwnUndos = false
	if m.AwaitsParent {
		m.end(recordv1.Saga_COMPLETED)
	}
}
