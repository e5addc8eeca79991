package sink

import (
	"writ/actors/sink/callstate"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// withdraw ends a call that its saga does not want any more, and reports whether it has.
func (c *pendingCall) withdraw() (_ Step, ends bool) {
	row := c.Rows[0]
	switch how := row.GetRequest().GetWithdrawal(); {
	case how == recordv1.Request_WANTED || row.GetDirect().GetAnswer() != nil:
	case c.hadNoEffect():
		step := c.answer(callstate.Withdraw)
		step.Marks[0].Answer.Withdrawn = true
		return step, true
	case how == recordv1.Request_GIVEN_UP && !c.call.HasVerdict():
		return drop(c.draft, c.call, Mark{Row: row}), true
	}
	return Step{}, false
}

// answerUnknown replaces a step that parks a call as unknown, if its sink gives calls up, or if its saga can undo it
// without an answer. After a restore, only an operator can tell whether the old cluster has completed that saga. The
// sink may be nil.
func (c *Config) answerUnknown(step Step, k *sink, call *callstate.Call, row *recordv1.Row) Step {
	switch {
	case step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT:
		return step
	case k.givesUp(row):
		return k.endUnknown(draft{step.Ledger}, call, row)
	case !row.GetRequest().GetUndoAnyway() || call.Restored != 0:
		return step
	}
	answer := c.answer(row, call, nil)
	answer.Unknown, answer.Reason, answer.Message = true, model.RequestUnanswered, "the call may have taken effect, and cannot be repeated safely"
	return drop(draft{step.Ledger}, call, Mark{row, answer})
}

// drop ends a call whose outcome stays unknown.
func drop(d draft, call *callstate.Call, mark Mark) Step {
	call.Move(callstate.Drop)
	d.conclude(call)
	return Step{Ledger: d.Ledger, Marks: []Mark{mark}}
}

// IsGivenUp reports whether an event is a call whose saga does not want its result.
func IsGivenUp(event *recordv1.Row) bool {
	return event.GetRequest().GetWithdrawal() == recordv1.Request_GIVEN_UP
}

// Sends reports whether an attempt is for the given event of its lane.
func (a *Attempt) Sends(event *recordv1.Row) bool {
	return a.rows[0].GetEpoch() == event.GetEpoch() && a.rows[0].GetSequence() == event.GetSequence()
}
