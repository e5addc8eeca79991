package saga

import (
	"time"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// NoAnswer means that a call was delivered, and that its answer is overdue. The cause is in another shard, such as a
// parked lane back to the saga.
const NoAnswer = "no_answer"

// answerPatience is how long an answer may take once it is expected.
const answerPatience = 10 * time.Minute

// StatusAt is like [StatusOf], but also finds the problem that depends on the time.
func StatusAt(now time.Time, timer *recordv1.Timer, latest *nodev1.Restore, lane func(kind, id string) *recordv1.Lane) Status {
	status := StatusOf(timer, latest, lane)
	if status.State != Running && status.State != Undoing {
		return status
	}
	for _, at := range Pending(timer.GetSaga()) {
		expected := at.Call.GetSentAt()
		if !at.Undo && !at.Call.GetSink() { // the command may be a saga, which can take any time
			expected = at.Call.GetDeadline()
		}
		if at.Call.GetState() != recordv1.SagaCall_OPEN || expected == 0 || now.UnixNano()-max(expected, at.Call.GetAnsweredAt()) < int64(answerPatience) {
			continue
		}
		if l := lane(at.Call.GetKind(), at.Call.GetId()); l.GetConfirmed() == l.GetNumbered() {
			status.State, status.Problem = Stuck, NoAnswer
		}
	}
	return status
}
