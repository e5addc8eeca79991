package saga

import (
	"time"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// NoAnswer means that a call was delivered, and that its answer is overdue. The cause is in another shard, such as a
// parked lane back to the saga.
const NoAnswer = "no_answer"

// PastDeadline means that a saga has not ended although its deadline has passed. Unlike the other problems, it leaves
// the state as it is, because the saga goes on by itself when its destination recovers.
const PastDeadline = "past_deadline"

// deadlinePatience is how long a saga may take to end after its deadline.
const deadlinePatience = 10 * time.Second

// answerPatience is how long an answer may take once it is expected.
const answerPatience = 10 * time.Minute

// StatusAt is like [StatusOf], but also finds the problems that depend on the time and on the saga's kind, which is nil
// if it is not deployed.
func StatusAt(now time.Time, def *model.Definition, timer *recordv1.Timer, latest *nodev1.Restore, lane func(kind, id string) *recordv1.Lane) Status {
	status := StatusOf(timer, latest, lane)
	if status.State != Running && status.State != Undoing && status.State != Waiting {
		return status
	}
	if s := timer.GetSaga(); isAtMissingStep(s, def) {
		return Status{State: Stuck, Step: nextHandler(s), Problem: StepMissing, WaitsFor: "an operator"}
	}
	for _, at := range Pending(timer.GetSaga()) {
		expected := at.Call.GetSentAt()
		if !at.Undo && !at.Call.GetSink() { // the command may be a saga, which can take any time
			expected = at.Call.GetDeadline()
		}
		if at.Call.GetState() != recordv1.SagaCall_OPEN || at.Call.GetQuery() || expected == 0 || now.UnixNano()-max(expected, at.Call.GetAnsweredAt()) < int64(answerPatience) {
			continue
		}
		if l := lane(at.Call.GetKind(), at.Call.GetId()); l.GetConfirmed() == l.GetNumbered() {
			status.State, status.Problem = Stuck, NoAnswer
		}
	}
	// The deadline stands still while a handler fails.
	if s := timer.GetSaga(); status.Problem == "" && s.GetDeadline() != 0 && s.GetFailingSince() == 0 && now.UnixNano()-s.GetDeadline() > int64(deadlinePatience) {
		status.Problem = PastDeadline
	}
	return status
}

// StatusChanges returns the times, in Unix nanoseconds, at which [StatusAt] may change although nothing is committed.
func StatusChanges(s *recordv1.Saga) []int64 {
	times := []int64{s.GetDeadline() + int64(deadlinePatience)}
	for _, at := range Pending(s) {
		for _, since := range [...]int64{at.Call.GetSentAt(), at.Call.GetDeadline(), at.Call.GetAnsweredAt()} {
			times = append(times, since+int64(answerPatience))
		}
	}
	return times
}

// LacksNextStep reports whether a running saga is to continue at a step that is not declared.
func LacksNextStep(s *recordv1.Saga, declared *appv1.Saga) bool {
	then := lastStep(s).GetThen()
	return s.GetState() == recordv1.Saga_RUNNING && then != "" && model.FindStep(declared, then) == nil
}

// isAtMissingStep reports whether a saga has tried to run a step that its kind lacks, or waits for a signal to one.
func isAtMissingStep(s *recordv1.Saga, def *model.Definition) bool {
	running := s.GetState() == recordv1.Saga_RUNNING
	switch undo, _ := nextUndo(s); {
	case s.GetFailingSince() == 0 && (!running || !Awaits(s, lastStep(s).GetThen())):
		return false
	case def == nil || def.Command(s.GetCommand()) == nil:
		return true
	case !running && undo == nil: // the last handler is optional, and can have any name
		return def.Command(s.GetCommand()).Saga == nil
	}
	return model.FindStep(def.Command(s.GetCommand()).Saga, nextHandler(s)) == nil
}
