package saga

import (
	"slices"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// A child with its own undos reports in its answer whether it has become irreversible. If it has, so does its parent.
//
// An answer from before format 9 does not say that, and neither does an operator's verdict. The parent then
// asks the child before it undoes anything. The call that is reserved for the undo carries that question, so an open undo
// of a running saga is always a question.

// becomeIrreversible lets the saga only go forward, even if it has stopped. The calls that it has given up meanwhile have
// no answer, so they must not pass for successes.
func (m *Machine) becomeIrreversible() {
	m.Irreversible, m.Failure = true, nil
	m.Deadline, m.TimeLimit = 0, 0
	for _, r := range lastStep(m.Saga).GetRequests() {
		call := r.GetCall()
		if call.GetState() != recordv1.SagaCall_GIVEN_UP || call.GetRefusal() != nil {
			continue
		}
		call.Refusal = Refuse(model.RequestUnanswered, "the saga had given the request up when a child became irreversible, so its outcome is unknown")
		if call.GetQuery() {
			plan(call)
		} else if r.GetUndoAnyway() { // a recovery could finish the saga, and would leave the effect in place
			call.State, call.Withdrawing = recordv1.SagaCall_UNKNOWN, true
		}
	}
}

// awaitsReport reports whether a child may still make the saga irreversible.
func (m *Machine) awaitsReport() bool {
	return len(m.unreported()) > 0 || slices.ContainsFunc(lastStep(m.Saga).GetRequests(), func(r *recordv1.SagaRequest) bool {
		return r.GetOwnUndos() && r.GetCall().GetState() == recordv1.SagaCall_OPEN
	})
}

// unreported returns the undos of the children that the saga must ask, or has asked and still waits for.
func (m *Machine) unreported() (undos []Place) {
	needed := m.State == recordv1.Saga_RUNNING && !m.Irreversible && (m.Failure != nil || m.AskedBy != nil)
	if !needed {
		return nil
	}
	for at, r := range requests(m.Saga) {
		if r.GetOwnUndos() && !r.GetChildReports() && at.Call.GetState() == recordv1.SagaCall_DONE {
			undos = append(undos, Place{at.Step, at.Position, true, r.GetUndo()})
		}
	}
	return undos
}

// openQuestions returns the questions to its children for which a running saga has no answer yet.
func openQuestions(s *recordv1.Saga) (open []Place) {
	for at, r := range requests(s) {
		if r.GetUndo().GetState() == recordv1.SagaCall_OPEN {
			open = append(open, Place{at.Step, at.Position, true, r.GetUndo()})
		}
	}
	return open
}

// closeQuestion frees the call of a question for its undo.
func (m *Machine) closeQuestion(at Place) {
	m.request(at).Undo = &recordv1.SagaCall{Kind: at.Call.GetKind(), Id: at.Call.GetId()}
}

// TakeQuestion returns the parent's question and forgets it, once the saga knows the answer. It returns nil otherwise.
func (m *Machine) TakeQuestion() (question *recordv1.Row) {
	if len(m.unreported()) == 0 {
		question, m.AskedBy = m.AskedBy, nil
	}
	return question
}
