package combined

import (
	"slices"
	_ "unsafe" // for go:linkname

	"writ/actors/apps/saga"
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// storedSaga is called for each commit that stores an open saga, or ends one. replies are the entity's pending replies
// after that commit.
//
//go:linkname storedSaga
var storedSaga func(timer *recordv1.Timer, commit *recordv1.Commit, replies []*recordv1.Timer, latest *nodev1.Restore)

// watchSagas checks after every step of every saga that it cannot hang. From outside, that would show only at the
// end of a run, and not at all if a deadline or a cancellation had ended the saga by then.
func (w *world) watchSagas() {
	storedSaga = func(timer *recordv1.Timer, commit *recordv1.Commit, replies []*recordv1.Timer, latest *nodev1.Restore) {
		switch s := timer.GetSaga(); {
		case saga.IsOpen(s) && !canMove(timer, latest):
			w.report(violated("an open saga has a request under way, a due time, a wait or a problem", "%v has %v", commit.GetEntity(), s))
		case saga.IsOpen(s):
		case !hasAnswered(s, commit, replies):
			w.report(violated("an ended saga has answered its caller", "%v has %v", commit.GetEntity(), s))
		case s.GetFailure().GetReason() == entity.CallKeyUsed:
			w.count(sagaKeyRefused)
		}
	}
}

func canMove(timer *recordv1.Timer, latest *nodev1.Restore) bool {
	status := saga.StatusOf(timer, latest, func(string, string) *recordv1.Lane { return nil })
	if status.State == saga.Held {
		return true
	}
	underWay := false
	for _, at := range saga.Pending(timer.GetSaga()) {
		if at.Call.GetState() == recordv1.SagaCall_PLANNED { // nothing but the deadline would end that
			return false
		}
		underWay = underWay || at.Call.GetState() == recordv1.SagaCall_OPEN
	}
	return underWay || timer.GetNext() != saga.Never || status.State == saga.Waiting || status.Problem != ""
}

func hasAnswered(s *recordv1.Saga, commit *recordv1.Commit, replies []*recordv1.Timer) bool {
	if len(s.GetKey()) > 0 {
		return !slices.ContainsFunc(replies, func(t *recordv1.Timer) bool { return t.GetReply().GetSaga() == s.GetId() })
	}
	// A child with its own undos has answered when it finished, and owes another answer only if its parent undoes it.
	byOperator := s.GetFailure().GetMessage() == "an operator has undone the saga"
	return (saga.HasFinished(s) && (s.GetFailure() == nil || byOperator)) ||
		slices.ContainsFunc(commit.GetRows(), func(row *recordv1.Row) bool { return row.GetAnswers() != nil })
}
