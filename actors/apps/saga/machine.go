// Package saga holds the rules of sagas as a state machine without clock, store or handlers. An entity's activation
// feeds it answers and the results of handlers, and commits the changed saga together with the calls that it has sent.
//
// A saga is stored in a timer of its entity, which is due when the saga has something to do.
package saga

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Never is the due time of a saga that waits only for answers, signals or an operator.
const Never = math.MaxInt64

// Machine changes one saga at one moment. After any other method, call [Machine.Advance] to get the next handler, or
// [Machine.Prepare] to commit the saga.
type Machine struct {
	*recordv1.Saga
	// Entity owns the saga.
	Entity model.Ref
	// Now is in Unix nanoseconds. While TimeHeld is set, it ends no sleep, wait or deadline.
	Now      int64
	TimeHeld bool
	// Held is the result of [IsHeld]. A held saga records answers and signals, and does nothing else.
	Held bool
	// Restore is the latest restore if the cluster before it may have run this saga too, and otherwise nil.
	Restore *nodev1.Restore
	// InLane reports whether an open call still waits in its lane. It is needed only with Restore.
	InLane func(*recordv1.SagaCall) bool
	// Undone and Abandoned name the handlers of those two ends. Each may be empty.
	Undone, Abandoned string
	// Begins is set in the saga's first commit. That commit stores the caller's pending reply and cannot also complete
	// it, so the saga is not undone before its second.
	Begins bool

	// Sent lists the calls that must be committed to the outbox together with the saga, and Controls the messages to
	// children that must follow them.
	Sent     []Place
	Controls []Control
	// Withdrawn lists the calls whose lanes must be told of a withdrawal after the commit. See [Withdrawal].
	Withdrawn []Place
	// Finished is set once a step has finished the saga.
	Finished bool
}

// Place locates a call in a saga.
type Place struct {
	Step, Position int
	Undo           bool
	Call           *recordv1.SagaCall
}

// Task is a handler that must run before the saga can go on. Report its result with [Machine.Stepped],
// [Machine.PlannedUndo], [Machine.End], [Machine.Rejected], [Machine.Postpone] or [Machine.Failed].
type Task struct {
	Step string
	// Role is STEP for a join too.
	Role     appv1.Step_Role
	Messages []*recordv1.Payload
	Refusal  *recordv1.Refusal
	// From is the call whose answer the handler gets, or nil if there is not exactly one.
	From *recordv1.SagaCall
	// Recovers holds the requests of the step that a recovery follows.
	Recovers []*recordv1.SagaRequest
}

// IsOpen reports whether a saga has not ended.
func IsOpen(s *recordv1.Saga) bool { return s != nil && s.GetState() <= recordv1.Saga_UNDOING }

// Refuse returns a refusal of Writ's own.
func Refuse(reason, message string) *recordv1.Refusal {
	return &recordv1.Refusal{Code: uint32(model.FailedPrecondition), Reason: reason, Message: message}
}

func lastStep(s *recordv1.Saga) *recordv1.SagaStep { return s.GetSteps()[len(s.GetSteps())-1] }

func (m *Machine) request(at Place) *recordv1.SagaRequest {
	return m.Steps[at.Step].GetRequests()[at.Position]
}

// requests yields all requests of a saga, oldest first.
func requests(s *recordv1.Saga) iter.Seq2[Place, *recordv1.SagaRequest] {
	return func(yield func(Place, *recordv1.SagaRequest) bool) {
		for i, step := range s.GetSteps() {
			for j, r := range step.GetRequests() {
				if !yield(Place{i, j, false, r.GetCall()}, r) {
					return
				}
			}
		}
	}
}

func (m *Machine) reached(at int64) bool { return at != 0 && at <= m.Now && !m.TimeHeld }

// later adds a duration to a time without overflow. It returns 0, which means "none", if either is 0.
func later(at, by int64) int64 {
	if at == 0 || by == 0 {
		return 0
	}
	return at + min(by, Never-at)
}

// Advance makes all transitions that need no handler, and sends nothing. It returns the handler that can run now, or nil.
func (m *Machine) Advance() *Task {
	if task := m.next(); m.NotBefore <= m.Now {
		return task
	}
	return nil
}

// next is like Advance, but also returns a handler that has asked to wait.
func (m *Machine) next() (task *Task) {
	if m.State == recordv1.Saga_RUNNING && !m.Held {
		task = m.forward()
	}
	if m.State == recordv1.Saga_UNDOING && !m.Held {
		task = m.backward()
	}
	return task
}

// Prepare is the last call before a commit. It refuses the calls whose keys belong to another saga, sends the others,
// and brings the saga's own claims up to date. It returns when the saga is due.
func (m *Machine) Prepare(claims Claims) (due int64, err error) {
	var task *Task
	var calls []Place
	for refused := true; refused; { // after a refusal, the other calls may not be needed
		task = m.next()
		calls = m.dueCalls()
		if refused, err = m.refuseClaimed(claims, calls); err != nil {
			return 0, err
		}
	}
	for _, at := range calls {
		if !m.holdBack(at) {
			m.send(at)
		}
	}
	switch {
	case m.Held:
		due = Never
	case task != nil && m.NotBefore > m.Now:
		due = min(m.NotBefore, m.due())
	case task != nil, m.State == recordv1.Saga_UNDOING && m.Begins:
		due = m.Now
	default:
		due = m.due()
	}
	return due, m.updateClaims(claims)
}

func (m *Machine) due() int64 {
	due := int64(Never)
	for _, p := range Pending(m.Saga) {
		if p.Call.GetState() == recordv1.SagaCall_POSTPONED || isOpenQuery(p.Call) {
			due = min(due, p.Call.GetRetryAt())
		}
		due = min(due, m.givesUpAt(p))
		if m.followsGivenUp(p) {
			due = min(due, later(m.Now, int64(remindEvery)))
		}
	}
	if m.Failure != nil || m.State != recordv1.Saga_RUNNING {
		return due
	}
	if step := lastStep(m.Saga); step.GetSignal() == nil && step.GetRefusal() == nil && !m.reached(step.GetUntil()) {
		due = min(due, cmp.Or(step.GetUntil(), Never))
	}
	return min(due, cmp.Or(m.runningDeadline(), Never))
}

func (m *Machine) forward() *Task {
	step := lastStep(m.Saga)
	m.checkTime(step)
	m.checkUnanswered()
	refusal, from := refusalOf(step)
	if refusal != nil && step.GetOtherwise() == "" {
		m.stop(refusal)
	}
	definite := true
	for _, at := range Pending(m.Saga) {
		if m.Failure != nil && !at.Undo {
			m.withdraw(at)
		} else if at.Call.GetState() == recordv1.SagaCall_WITHDRAWN { // the saga was continued after a restore
			plan(at.Call)
		}
		definite = definite && isDefinite(at.Call)
	}
	switch {
	case !definite:
		return nil
	case m.Failure != nil && m.awaitsReport():
		return nil
	case m.Failure != nil:
		m.beginUndoing()
		return nil
	case refusal == nil:
		return m.following(step)
	case step.GetOtherwise() == "": // the saga is irreversible, so it needs an operator
		return nil
	}
	return &Task{Step: step.GetOtherwise(), Role: appv1.Step_RECOVERY, Refusal: withPositions(refusal, step), From: from, Recovers: step.GetRequests()}
}

func (m *Machine) beginUndoing() {
	if m.State == recordv1.Saga_RUNNING {
		for _, at := range openQuestions(m.Saga) {
			m.closeQuestion(at)
		}
	}
	m.State, m.AwaitsParent = recordv1.Saga_UNDOING, false
	m.FailingSince, m.NotBefore = 0, 0
}

// withPositions adds to a refusal which of several requests were refused, so that a recovery knows what took effect.
func withPositions(refusal *recordv1.Refusal, step *recordv1.SagaStep) *recordv1.Refusal {
	var refused []string
	for i, r := range step.GetRequests() {
		if isRefused(r.GetCall()) {
			refused = append(refused, strconv.Itoa(i))
		}
	}
	if len(step.GetRequests()) > 1 {
		refusal = proto.CloneOf(refusal)
		proto.Merge(refusal, &recordv1.Refusal{Details: map[string]string{"refused": strings.Join(refused, ",")}})
	}
	return refusal
}

// checkTime applies the saga's deadline, and ends the step's wait.
func (m *Machine) checkTime(step *recordv1.SagaStep) {
	over := m.reached(m.runningDeadline()) && m.FailingSince == 0
	for _, r := range step.GetRequests() {
		switch call := r.GetCall(); {
		case !call.GetExpired():
		case call.GetDeadline() == m.Deadline: // the destination's clock has reached it first
			over = true
		case call.GetDeadline() != later(call.GetSentAt(), call.GetTimeout()): // its deadline has moved since
			plan(call)
		}
	}
	if over {
		m.stop(Refuse(model.SagaDeadline, "the saga has not finished by its deadline"))
	}
	if m.Failure != nil || !Awaits(m.Saga, step.GetThen()) {
		return
	}
	if i := slices.IndexFunc(m.Signals, func(s *recordv1.SagaSignal) bool { return s.GetStep() == step.GetThen() }); i >= 0 {
		step.Signal = m.Signals[i]
		m.Signals = slices.Delete(m.Signals, i, i+1)
	} else if m.reached(step.GetUntil()) {
		step.Refusal = Refuse(model.WaitTimeout, "step "+step.GetThen()+" has not got its signal in time")
	}
}

// Awaits reports whether a saga waits for a signal to the given step.
func Awaits(s *recordv1.Saga, name string) bool {
	step := lastStep(s)
	return step.GetAction() == recordv1.SagaStep_WAIT && step.GetThen() == name && step.GetSignal() == nil && step.GetRefusal() == nil
}

// stop makes the saga start nothing new, unless it can only go forward or has finished. The first reason counts.
func (m *Machine) stop(why *recordv1.Refusal) {
	if !m.Irreversible && !m.AwaitsParent && m.Failure == nil {
		m.Failure = why
	}
}

// refusalOf returns a step's own refusal, or else that of its first refused call.
func refusalOf(step *recordv1.SagaStep) (*recordv1.Refusal, *recordv1.SagaCall) {
	for _, r := range step.GetRequests() {
		if isRefused(r.GetCall()) {
			return r.GetCall().GetRefusal(), r.GetCall()
		}
	}
	return step.GetRefusal(), nil
}

// following returns the task that follows a step that nothing has refused, or nil while the step sleeps or waits.
func (m *Machine) following(step *recordv1.SagaStep) *Task {
	task := &Task{Step: step.GetThen()}
	switch {
	case step.GetSignal() != nil:
		task.Messages = []*recordv1.Payload{step.GetSignal().GetMessage()}
	case step.GetAction() == recordv1.SagaStep_SLEEP && m.reached(step.GetUntil()):
		task.Messages = []*recordv1.Payload{nil}
	case step.GetAction() != recordv1.SagaStep_REQUEST:
		return nil
	}
	for _, r := range step.GetRequests() {
		task.Messages = append(task.Messages, r.GetCall().GetReply())
	}
	if len(step.GetRequests()) == 1 {
		task.From = step.GetRequests()[0].GetCall()
	}
	return task
}

func (m *Machine) backward() *Task {
	switch r, at := nextUndo(m.Saga); {
	case m.Abandoning != nil && m.Abandoned != "":
		return &Task{Step: m.Abandoned, Role: appv1.Step_ABANDONED, Refusal: m.Abandoning}
	case m.Abandoning == nil && r == nil && m.Undone != "":
		return &Task{Step: m.Undone, Role: appv1.Step_UNDONE, Refusal: m.Failure}
	case r == nil && m.Begins:
	case r == nil:
		m.End()
		if IsOpen(m.Saga) {
			return m.backward()
		}
	case r.GetUndo() == nil:
		return &Task{Step: r.GetUndoStep(), Role: appv1.Step_UNDO, Messages: []*recordv1.Payload{r.GetCall().GetReply()}, From: r.GetCall()}
	default:
		m.doubtUndo(at)
	}
	return nil
}

// nextUndo returns the newest request that is to be undone, or nil.
func nextUndo(s *recordv1.Saga) (*recordv1.SagaRequest, Place) {
	if s.GetAbandoning() != nil {
		return nil, Place{}
	}
	for i, step := range slices.Backward(s.GetSteps()) {
		for j, r := range slices.Backward(step.GetRequests()) {
			if mayHaveEffect(r.GetCall()) && hasUndoLeft(r) {
				return r, Place{i, j, true, r.GetUndo()}
			}
		}
	}
	return nil, Place{}
}

// mayHaveEffect reports whether a call has taken effect, or was given up without an answer.
func mayHaveEffect(c *recordv1.SagaCall) bool {
	return c.GetState() == recordv1.SagaCall_DONE || c.GetState() == recordv1.SagaCall_GIVEN_UP
}

func hasUndo(r *recordv1.SagaRequest) bool { return r.GetUndo() != nil || r.GetUndoStep() != "" }

func hasUndoLeft(r *recordv1.SagaRequest) bool {
	if r.GetUndo() == nil {
		return r.GetUndoStep() != ""
	}
	return !isDefinite(r.GetUndo()) || r.GetUndo().GetState() == recordv1.SagaCall_REFUSED
}

// Pending returns the calls that an open saga is at: those of its latest step and its questions to children, or
// its current undo.
func Pending(s *recordv1.Saga) (calls []Place) {
	if s.GetState() == recordv1.Saga_RUNNING {
		calls = make([]Place, 0, len(lastStep(s).GetRequests()))
		for i, r := range lastStep(s).GetRequests() {
			calls = append(calls, Place{len(s.GetSteps()) - 1, i, false, r.GetCall()})
		}
		calls = append(calls, openQuestions(s)...)
	} else if _, at := nextUndo(s); IsOpen(s) && at.Call != nil {
		calls = append(calls, at)
	}
	return calls
}

func isUnsent(c *recordv1.SagaCall) bool {
	return c.GetState() == recordv1.SagaCall_PLANNED || c.GetState() == recordv1.SagaCall_POSTPONED
}

// isRefused reports whether a call has a refusal that its step must handle.
func isRefused(c *recordv1.SagaCall) bool {
	return c.GetState() == recordv1.SagaCall_REFUSED || (c.GetState() == recordv1.SagaCall_GIVEN_UP && c.GetRefusal() != nil)
}

func needsVerdict(c *recordv1.SagaCall) bool {
	return c.GetState() == recordv1.SagaCall_UNKNOWN || c.GetState() == recordv1.SagaCall_UNREADABLE
}

func isDefinite(c *recordv1.SagaCall) bool {
	return !isUnsent(c) && !needsVerdict(c) && c.GetState() != recordv1.SagaCall_OPEN
}

// plan prepares a call that has had no effect to be sent again.
func plan(c *recordv1.SagaCall) {
	c.State = recordv1.SagaCall_PLANNED
	c.Reply, c.Refusal = nil, nil
	c.Expired, c.Settled, c.Withdrawing = false, false, false
	c.AnsweredAt, c.RetryAt, c.Postponed = 0, 0, 0
}

// dueCalls returns the calls that are to be sent now.
func (m *Machine) dueCalls() []Place {
	return slices.DeleteFunc(append(Pending(m.Saga), m.unreported()...), func(at Place) bool {
		return m.Held || (!isUnsent(at.Call) && !isOpenQuery(at.Call)) || at.Call.GetRetryAt() > m.Now
	})
}

func (m *Machine) send(at Place) {
	call := at.Call
	if isUnsent(call) {
		m.open(at)
	}
	if call.GetQuery() {
		waited := time.Duration(m.Now - call.GetSentAt())
		call.RetryAt = later(m.Now, int64(min(max(waited, firstRequery), lastRequery)))
	}
	m.Sent = append(m.Sent, at)
}

// A query is in no lane, so a change of leader loses it. The saga asks again after a time between these two.
const firstRequery, lastRequery = time.Second, 30 * time.Second

func isOpenQuery(c *recordv1.SagaCall) bool {
	return c.GetQuery() && c.GetState() == recordv1.SagaCall_OPEN
}

func (m *Machine) open(at Place) {
	call := at.Call
	if call.GetDoubtedEpoch() == 0 || call.GetSentAt() != 0 { // otherwise holdBack has numbered it
		m.Calls++
		call.Number = m.Calls
	}
	if call.GetState() == recordv1.SagaCall_PLANNED {
		call.SentAt = m.Now
	}
	if own := later(call.GetSentAt(), call.GetTimeout()); !at.Undo {
		call.Deadline = min(cmp.Or(own, m.Deadline), cmp.Or(m.Deadline, own))
		m.request(at).ChildReports = m.request(at).GetOwnUndos()
	}
	call.State = recordv1.SagaCall_OPEN
	call.RetryAt = 0
}

// Answer is the outcome of a call.
type Answer struct {
	// State is DONE, REFUSED, POSTPONED, UNKNOWN, UNREADABLE or WITHDRAWN.
	State            recordv1.SagaCall_State
	Reply            *recordv1.Payload
	Refusal          *recordv1.Refusal
	Pause            time.Duration
	Expired, Settled bool
	// Earliest is the Saga.Earliest of a child that has finished.
	Earliest int64
	// Irreversible is the report of a child with its own undos.
	Irreversible bool
	// ExternalID is the id under which a sink's receiver knows the call.
	ExternalID string
}

// OpenCall returns the open call with the given number, or the zero Place.
func (m *Machine) OpenCall(number uint32) Place {
	return m.findOpen(func(c *recordv1.SagaCall) bool { return c.GetNumber() == number })
}

// findOpen returns the first of the pending calls that is open and matches, or the zero Place.
func (m *Machine) findOpen(matches func(*recordv1.SagaCall) bool) Place {
	found := func(c *recordv1.SagaCall) bool { return c.GetState() == recordv1.SagaCall_OPEN && matches(c) }
	if m.State == recordv1.Saga_RUNNING {
		for i, r := range lastStep(m.Saga).GetRequests() {
			if found(r.GetCall()) {
				return Place{len(m.Steps) - 1, i, false, r.GetCall()}
			}
		}
		for _, at := range openQuestions(m.Saga) {
			if found(at.Call) {
				return at
			}
		}
	} else if _, at := nextUndo(m.Saga); IsOpen(m.Saga) && found(at.Call) {
		return at
	}
	return Place{}
}

// IsPartial reports whether an answer changes nothing but its call, so that [Machine.Advance] need not follow. That is so
// for a success in a join that still waits for another answer.
func (m *Machine) IsPartial(number uint32, a Answer) bool {
	at := m.OpenCall(number)
	return at.Call != nil && !at.Undo && !at.Call.GetMaybeLost() && a.State == recordv1.SagaCall_DONE && !m.request(at).GetIrreversible() && !a.Irreversible &&
		m.findOpen(func(c *recordv1.SagaCall) bool { return c != at.Call }).Call != nil
}

// Answered records the answer to the call with the given number. It reports whether that call was open.
func (m *Machine) Answered(number uint32, a Answer) bool {
	at := m.OpenCall(number)
	if at.Call != nil {
		m.record(at, a)
	}
	return at.Call != nil
}

func (m *Machine) record(at Place, a Answer) {
	m.endDoubt(at)
	if at.Undo && m.State == recordv1.Saga_RUNNING {
		m.closeQuestion(at)
		m.request(at).ChildReports = true
	} else {
		m.recordOutcome(at, a)
	}
	happened := a.State == recordv1.SagaCall_DONE || a.State == recordv1.SagaCall_UNREADABLE
	if (happened && m.request(at).GetIrreversible()) || a.Irreversible {
		m.becomeIrreversible()
	}
}

func (m *Machine) recordOutcome(at Place, a Answer) {
	call := at.Call
	if !at.Undo && a.Settled {
		m.request(at).ChildReports = false
	}
	if at.Undo && a.State == recordv1.SagaCall_DONE {
		drop(call.GetMessage(), keptReply)
		drop(a.Reply, keptReply)
	}
	if at.Undo && a.State == recordv1.SagaCall_UNKNOWN && m.request(at).GetOwnUndos() { // the child has ended as abandoned
		a.State = recordv1.SagaCall_SKIPPED
	}
	call.State, call.AnsweredAt = a.State, m.Now
	call.Reply, call.Refusal = a.Reply, a.Refusal
	call.Expired, call.Settled = a.Expired, a.Settled
	if a.ExternalID != "" && a.ExternalID != call.GetKey() {
		call.ExternalId = a.ExternalID
	}
	m.Earliest = max(m.Earliest, a.Earliest)
	if a.State == recordv1.SagaCall_POSTPONED {
		call.RetryAt = RetryAt(m.Now, a.Pause, call.GetPostponed(), call.GetDeadline())
		call.Postponed++
	}
}

// RetryAt returns when to repeat a request that its destination has postponed for a pause, and n times before. Each
// repetition costs commits, so the pause grows.
func RetryAt(now int64, pause time.Duration, n uint32, deadline int64) int64 {
	at := later(now, int64(max(pause, min(10*time.Millisecond<<min(n, 12), 30*time.Second))))
	if deadline > now {
		return min(at, deadline)
	}
	return at
}

// ran notes that a handler has returned. The time for which it had failed is added to the deadline, because a bug
// must not undo the saga.
func (m *Machine) ran() {
	if m.FailingSince != 0 && m.Now > m.FailingSince {
		m.Deadline = later(m.Deadline, m.Now-m.FailingSince)
	}
	m.FailingSince, m.NotBefore = 0, 0
}

// Stepped appends the result of a step. A time limit other than 0 replaces the saga's deadline.
func (m *Machine) Stepped(step *recordv1.SagaStep, timeLimit time.Duration) {
	m.ran()
	step.At = m.Now
	step.Until = later(m.Now, step.GetDuration())
	if len(m.Steps) > 0 && step.GetAction() != recordv1.SagaStep_REJECT {
		dropUsed(lastStep(m.Saga), m.Irreversible)
	}
	if len(m.Steps) > 0 {
		m.noteSleep(lastStep(m.Saga))
	}
	step.Earliest = m.Earliest
	m.appendStep(step)
	if timeLimit > 0 && !m.Irreversible {
		m.TimeLimit, m.Deadline = int64(timeLimit), later(m.Now, int64(timeLimit))
	}
	if step.GetAction() != recordv1.SagaStep_FINISH {
		return
	}
	m.Finished = true
	if m.RequestedBy.GetRequest().GetOwnUndos() {
		m.AwaitsParent, m.Deadline, m.TimeLimit = true, 0, 0
	} else {
		m.end(recordv1.Saga_COMPLETED)
	}
}

// PlannedUndo records the request that an undo's handler has returned, which is nil if there is nothing to undo.
func (m *Machine) PlannedUndo(call *recordv1.SagaCall) {
	m.ran()
	r, _ := nextUndo(m.Saga)
	r.Undo = cmp.Or(call, &recordv1.SagaCall{State: recordv1.SagaCall_WITHDRAWN, AnsweredAt: m.Now})
}

// Rejected records the rejection of a step or of an undo's handler.
func (m *Machine) Rejected(task *Task, why *recordv1.Refusal) {
	if task.Role == appv1.Step_UNDO {
		m.PlannedUndo(&recordv1.SagaCall{State: recordv1.SagaCall_REFUSED, Refusal: why, AnsweredAt: m.Now})
		return
	}
	m.Stepped(&recordv1.SagaStep{Name: task.Step, Action: recordv1.SagaStep_REJECT, Refusal: why}, 0)
}

// Postpone records that the handler has answered NotYet.
func (m *Machine) Postpone(pause time.Duration) {
	m.ran()
	m.NotBefore = later(m.Now, int64(pause))
}

// Failed records that the handler has panicked, or has produced an invalid result.
func (m *Machine) Failed() { m.FailingSince, m.NotBefore = cmp.Or(m.FailingSince, m.Now), 0 }

// End records that a saga has no undo left, or that its handler for being abandoned has run. The saga stays open if
// that handler is still to run.
func (m *Machine) End() {
	m.ran()
	if m.Abandoning != nil {
		m.end(recordv1.Saga_ABANDONED)
		return
	}
	for _, r := range requests(m.Saga) {
		if r.GetUndo().GetState() == recordv1.SagaCall_SKIPPED {
			m.abandon(Refuse(model.UndoSkipped, "an operator has skipped an undo, so its request may still be in effect"))
			return
		}
	}
	m.end(recordv1.Saga_UNDONE)
}

// abandon ends the saga with effects that may remain, after its handler for that if it has one.
func (m *Machine) abandon(why *recordv1.Refusal) {
	if m.Abandoned == "" || m.Abandoning != nil {
		m.end(recordv1.Saga_ABANDONED)
		return
	}
	m.Abandoning, m.Deadline = why, 0
	m.beginUndoing()
}

func (m *Machine) end(state recordv1.Saga_State) {
	m.State, m.AwaitsParent = state, false
	m.releaseChildren()
}

// MayGoOn reports whether the saga may still run another step.
func (m *Machine) MayGoOn() bool {
	return m.State == recordv1.Saga_RUNNING && !m.AwaitsParent && (m.Failure == nil || m.isAtIrreversible() || m.awaitsReport())
}

func (m *Machine) isAtIrreversible() bool {
	return slices.ContainsFunc(lastStep(m.Saga).GetRequests(), (*recordv1.SagaRequest).GetIrreversible)
}

// Signal keeps a message until the saga waits for the given step.
func (m *Machine) Signal(step string, message *recordv1.Payload) {
	m.Signals = append(m.Signals, &recordv1.SagaSignal{Step: step, Message: message, At: m.Now})
}

// Cancel undoes the saga, unless it is or becomes irreversible. The argument says who has cancelled it.
func (m *Machine) Cancel(by string) {
	m.stop(Refuse(model.SagaCancelled, by+" has cancelled the saga"))
}

// ClockJumped moves the times that the saga waits for by a step of the clock, which is not 0.
func (m *Machine) ClockJumped(by time.Duration) {
	times := []*int64{&m.Deadline, &m.FailingSince, &m.NotBefore, &lastStep(m.Saga).Until}
	for _, at := range Pending(m.Saga) {
		times = append(times, &at.Call.SentAt, &at.Call.RetryAt)
	}
	for _, t := range times {
		*t = later(*t, int64(by))
	}
}
