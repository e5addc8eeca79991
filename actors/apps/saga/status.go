package saga

import (
	"cmp"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// These are the states in which operators see a saga.
const (
	Running   = "running"
	Waiting   = "waiting"
	Undoing   = "undoing"
	Stuck     = "stuck"
	Held      = "held"
	Completed = "completed"
	Undone    = "undone"
	Abandoned = "abandoned"
)

// These are the reasons why a saga is stuck.
const (
	// StepFailed means that a handler has failed so often that it is parked.
	StepFailed = "step_failed"
	// StepMissing means that the saga is at a step that the deployed version does not declare.
	StepMissing = "step_missing"
	// UndoRejected means that an undo was refused.
	UndoRejected = "undo_rejected"
	// RefusedLate means that something was refused after an irreversible request.
	RefusedLate = "refused_after_irreversible"
	// UnknownOutcome means that a call may have taken effect.
	UnknownOutcome = "unknown_outcome"
	// UnreadableReply means that a call has taken effect, and that its reply is needed and cannot be read.
	UnreadableReply = "unreadable_reply"
	// LaneParked means that a call waits in a parked lane.
	LaneParked = "lane_parked"
)

// ProblemText describes why a saga is stuck or overdue, as a clause.
func ProblemText(problem string) string {
	switch problem {
	case StepFailed:
		return "its handler has failed too often"
	case StepMissing:
		return "the deployed version lacks its step"
	case UndoRejected:
		return "an undo was rejected"
	case RefusedLate:
		return "it was refused after an irreversible request"
	case UnknownOutcome:
		return "the outcome of a call is unknown"
	case UnreadableReply:
		return "a call has taken effect, but its reply cannot be read"
	case NoAnswer:
		return "a call was delivered, but its answer is overdue"
	case PastDeadline:
		return "its deadline has passed, and it still waits"
	case LaneParked:
		return "a call waits in a parked lane"
	}
	return problem
}

// OpenStates returns the states of the sagas that have not ended.
func OpenStates() []string { return []string{Stuck, Held, Running, Waiting, Undoing} }

// States returns all states, those that need an operator first.
func States() []string { return append(OpenStates(), Abandoned, Undone, Completed) }

// Status is a saga's position as operators see it. Its fields are those of nodev1.SagaInfo.
type Status struct{ State, Step, Problem, WaitsFor, Reason string }

// StatusOf returns the status of the saga in a timer. The function "lane" returns the lane from the saga's entity to a
// destination, or nil.
func StatusOf(timer *recordv1.Timer, latest *nodev1.Restore, lane func(kind, id string) *recordv1.Lane) Status {
	s := timer.GetSaga()
	step := lastStep(s)
	status := Status{State: strings.ToLower(s.GetState().String()), Step: step.GetName()}
	if !IsOpen(s) {
		return status
	}
	status.Reason, status.WaitsFor = timer.GetReason(), "handler "+nextHandler(s)
	switch r, at := nextUndo(s); {
	case s.GetState() == recordv1.Saga_UNDOING:
		if r != nil {
			status.Step = s.GetSteps()[at.Step].GetName()
		}
	case s.GetAwaitsParent():
		status.State, status.WaitsFor = Waiting, "the end of its parent"
	case isRefusedForGood(s):
		status.Problem = RefusedLate
	case Awaits(s, step.GetThen()):
		status.State, status.Step, status.WaitsFor = Waiting, step.GetThen(), "a signal to step "+step.GetThen()
	case step.GetAction() == recordv1.SagaStep_SLEEP && s.GetFailingSince() == 0:
		status.State, status.Step, status.WaitsFor = Waiting, step.GetThen(), "the end of a sleep"
	}
	status.addCalls(s, lane)
	if timer.GetNext() == 0 {
		status.Problem, status.Step = StepFailed, nextHandler(s)
	}
	if IsHeld(s, latest) {
		status.State, status.WaitsFor = Held, "an operator"
		if s.GetRequestedBy().GetRequest().GetSaga() != "" && !s.GetOrphaned() {
			status.WaitsFor = "the release of its parent"
		}
	} else if status.Problem != "" {
		status.State, status.WaitsFor = Stuck, "an operator"
	}
	return status
}

func (status *Status) addCalls(s *recordv1.Saga, lane func(kind, id string) *recordv1.Lane) {
	for _, at := range slices.Backward(Pending(s)) {
		switch call := at.Call; {
		case call.GetState() == recordv1.SagaCall_UNKNOWN:
			status.Problem = UnknownOutcome
		case call.GetState() == recordv1.SagaCall_UNREADABLE:
			status.Problem = UnreadableReply
		case at.Undo && blocks(s, at):
			status.Problem = UndoRejected
		case !isDefinite(call):
			status.WaitsFor = "the answer of " + call.GetKind() + " to " + cmp.Or(call.GetMessage().GetType(), "the request for its own undos")
			if at.Undo && s.GetState() == recordv1.Saga_RUNNING {
				status.WaitsFor = "its child at " + call.GetKind() + " to say whether it can be undone"
			}
			if call.GetQuery() { // it does not use the lane
				continue
			}
			if l := lane(call.GetKind(), call.GetId()); l.GetParkCode() == recordv1.Park_UNKNOWN_EFFECT {
				status.Problem, status.Reason = UnknownOutcome, l.GetReason()
			} else if l.GetStatus() == recordv1.Lane_PARKED {
				status.Problem, status.Reason = LaneParked, l.GetReason()
			} else if isMaybeLost(call) && l.GetConfirmed() == l.GetNumbered() {
				status.Problem, status.Reason = UnknownOutcome, "the forced recovery may have lost the call or its answer"
			}
		}
	}
}

func nextHandler(s *recordv1.Saga) string {
	if s.GetAbandoning() != nil {
		return Abandoned
	}
	if s.GetState() == recordv1.Saga_UNDOING {
		r, _ := nextUndo(s)
		return cmp.Or(r.GetUndoStep(), Undone)
	}
	if refusal, _ := refusalOf(lastStep(s)); refusal != nil {
		return lastStep(s).GetOtherwise()
	}
	return lastStep(s).GetThen()
}

// Needs returns what a deploy must keep for a saga: the original names of the handlers that it refers to and may still
// run, and the requests that it may still send or get an answer to, as "kind or sink/message". Both are sorted.
func Needs(s *recordv1.Saga) (steps, requests []string) {
	if !IsOpen(s) || s.GetAbandoning() != nil {
		return nil, nil
	}
	request := func(c *recordv1.SagaCall) { requests = append(requests, c.GetKind()+"/"+c.GetMessage().GetType()) }
	if step := lastStep(s); s.GetState() == recordv1.Saga_RUNNING {
		steps = append(steps, step.GetThen(), step.GetOtherwise())
		if step.GetAction() == recordv1.SagaStep_REJECT {
			steps = append(steps, step.GetName())
		}
		for _, signal := range s.GetSignals() {
			steps = append(steps, signal.GetStep())
		}
		for _, at := range Pending(s) {
			if !at.Undo && (!isDefinite(at.Call) || blocks(s, at)) {
				request(at.Call)
			}
		}
	}
	for _, step := range s.GetSteps() {
		for _, r := range step.GetRequests() {
			switch {
			case s.GetIrreversible() || !hasUndoLeft(r) || (isDefinite(r.GetCall()) && !mayHaveEffect(r.GetCall())):
			case r.GetOwnUndos(): // the child needs its own undos
			case r.GetUndo().GetKind() == "":
				steps = append(steps, r.GetUndoStep())
			default:
				request(r.GetUndo())
			}
		}
	}
	steps = slices.DeleteFunc(steps, func(name string) bool { return name == "" })
	slices.Sort(steps)
	slices.Sort(requests)
	return slices.Compact(steps), slices.Compact(requests)
}

// Messages returns the signals, requests and replies that an open saga holds. Some may be nil.
func Messages(s *recordv1.Saga) (all []*recordv1.Payload) {
	if !IsOpen(s) {
		return nil
	}
	for _, signal := range append(slices.Clip(s.GetSignals()), lastStep(s).GetSignal()) {
		all = append(all, signal.GetMessage())
	}
	for _, step := range s.GetSteps() {
		for _, r := range step.GetRequests() {
			all = append(all, r.GetCall().GetMessage(), r.GetCall().GetReply(), r.GetUndo().GetMessage())
		}
	}
	return all
}

// keptReply is the size of the largest reply or signal that the timeline of an ended saga keeps.
const keptReply = 256

// Compact reduces an ended saga to its timeline. An abandoned one keeps its messages, from which an operator can
// finish its work.
func Compact(s *recordv1.Saga) {
	s.Cause, s.Awaited = nil, nil
	s.RequestedBy, s.UndoneBy = nil, nil
	s.CausedAt, s.Hops, s.Salvaged = 0, 0, 0
	if s.GetState() != recordv1.Saga_ABANDONED {
		dropData(s, keptReply)
	}
}

// DropData removes the contents of all messages from a saga, which may be nil.
func DropData(s *recordv1.Saga) { dropData(s, 0) }

func drop(p *recordv1.Payload, keep int) {
	if len(p.GetData()) > keep {
		p.Data, p.Schema = nil, 0
	}
}

// dropUsed removes the large messages that no handler needs once the following step has run. An irreversible saga
// needs nothing for its undos.
func dropUsed(step *recordv1.SagaStep, irreversible bool) {
	drop(step.GetSignal().GetMessage(), keptReply)
	for _, r := range step.GetRequests() {
		drop(r.GetCall().GetMessage(), keptReply)
		undoable := !irreversible && mayHaveEffect(r.GetCall())
		if !undoable || r.GetUndoStep() == "" {
			drop(r.GetCall().GetReply(), keptReply)
		}
		if !undoable {
			drop(r.GetUndo().GetMessage(), keptReply)
		}
	}
}

func dropData(s *recordv1.Saga, keep int) {
	drop(s.GetRequestedBy().GetEvent(), 0)
	for _, signal := range s.GetSignals() {
		drop(signal.GetMessage(), keep)
	}
	for _, step := range s.GetSteps() {
		drop(step.GetSignal().GetMessage(), keep)
		for _, r := range step.GetRequests() {
			for _, call := range []*recordv1.SagaCall{r.GetCall(), r.GetUndo()} {
				drop(call.GetMessage(), 0)
				drop(call.GetReply(), keep)
			}
		}
	}
}
