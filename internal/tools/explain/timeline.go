package explain

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"writ/internal/tools/adminclient"

	"writ/actors/apps/saga"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Saga is a saga as the command line and the console show it. Its JSON is the output of "writ sagas".
type Saga struct {
	Tenant   string `json:"tenant"`
	Entity   string `json:"entity"`
	ID       string `json:"saga"`
	Command  string `json:"command"`
	Key      string `json:"key,omitempty"`
	Label    string `json:"label,omitempty"`
	Open     bool   `json:"open"`
	State    string `json:"state"`
	Step     string `json:"step"`
	WaitsFor string `json:"waits_for,omitempty"`
	// Problem is a code, Why says the same in words, and Reason is the error of a handler or a lane.
	Problem string `json:"problem,omitempty"`
	Why     string `json:"why,omitempty"`
	Reason  string `json:"reason,omitempty"`
	// Failure is why the saga is undone.
	Failure      string `json:"failure,omitempty"`
	Irreversible bool   `json:"irreversible,omitempty"`
	RequestedBy  string `json:"requested_by,omitempty"`
	// Parent is the id of the saga of that entity that has made the request, if a saga has.
	Parent    string    `json:"parent,omitempty"`
	BeganAt   time.Time `json:"began_at"`
	UpdatedAt time.Time `json:"updated_at"`
	Deadline  time.Time `json:"deadline,omitzero"`
	Revision  uint64    `json:"revision,string"`

	// Only a timeline has the remaining fields. Signals holds those that no step has received yet.
	Steps   []SagaStep    `json:"steps,omitempty"`
	Signals []*SagaSignal `json:"signals,omitempty"`
	Advice  string        `json:"advice,omitempty"`

	openCalls []uint32
	heldBack  *recordv1.SagaCall // a call that waits for a verdict without having been sent
	parent    *saga.Parent       // set only for a held child
}

// SagaStep is one run of a step.
type SagaStep struct {
	// Number counts from 1. It has gaps where a long saga has dropped steps.
	Number int       `json:"number"`
	Name   string    `json:"name"`
	At     time.Time `json:"at"`
	// Action is "request", "sleep", "wait", "finish" or "reject".
	Action   string        `json:"action"`
	Then     string        `json:"then,omitempty"`
	Until    time.Time     `json:"until,omitzero"`
	Signal   *SagaSignal   `json:"signal,omitempty"`
	Refusal  string        `json:"refusal,omitempty"`
	Requests []SagaRequest `json:"requests,omitempty"`
}

// SagaSignal is a message that a handler has passed to a step.
type SagaSignal struct {
	Step    string          `json:"step"`
	Type    string          `json:"type"`
	At      time.Time       `json:"at"`
	Message json.RawMessage `json:"message,omitempty"`
}

// SagaRequest is a request with its undo, which is nil if the request is harmless or irreversible.
type SagaRequest struct {
	SagaCall
	Irreversible bool      `json:"irreversible,omitempty"`
	Undo         *SagaCall `json:"undo,omitempty"`
}

// SagaCall is a message to an entity or a sink, with its answer.
type SagaCall struct {
	Number uint32 `json:"call,omitempty"`
	// Handler names the handler of an undo. To and Type are empty until that has returned a request.
	Handler string `json:"handler,omitempty"`
	To      string `json:"to,omitempty"`
	Type    string `json:"type,omitempty"`
	Sink    bool   `json:"sink,omitempty"`
	Key     string `json:"key,omitempty"`
	// ExternalID is the id under which a sink's receiver knows the call, unless that is Key.
	ExternalID string `json:"external_id,omitempty"`
	// State is a state of recordv1.SagaCall in lower case. An undo can also be "unneeded" or "abandoned".
	State      string          `json:"state"`
	SentAt     time.Time       `json:"sent_at,omitzero"`
	AnsweredAt time.Time       `json:"answered_at,omitzero"`
	RetryAt    time.Time       `json:"retry_at,omitzero"`
	Deadline   time.Time       `json:"deadline,omitzero"`
	Request    json.RawMessage `json:"request,omitempty"`
	Reply      json.RawMessage `json:"reply,omitempty"`
	Refusal    string          `json:"refusal,omitempty"`
	Settled    bool            `json:"settled,omitempty"`
	Retries    uint32          `json:"retries,omitempty"`
	// Waits says why an open call has no answer yet. Lane is the state of its lane, while the call is in it.
	Waits string            `json:"waits,omitempty"`
	Lane  adminclient.State `json:"lane,omitempty"`
}

// SagaOf describes a saga without its steps.
func SagaOf(info *nodev1.SagaInfo) *Saga {
	s := info.GetSaga()
	v := &Saga{
		Tenant: info.GetEntity().GetTenant(), Entity: adminclient.NameOf(info.GetEntity()), ID: s.GetId(), Command: s.GetCommand(), Key: string(s.GetKey()), Label: s.GetLabel(),
		Open: saga.IsOpen(s), State: info.GetState(), Step: info.GetStep(), WaitsFor: info.GetWaitsFor(),
		Problem: info.GetProblem(), Why: saga.ProblemText(info.GetProblem()), Reason: info.GetReason(), Failure: refusalText(s.GetFailure()),
		Irreversible: s.GetIrreversible(), BeganAt: adminclient.TimeOf(info.GetBeganAt()), UpdatedAt: adminclient.TimeOf(s.GetUpdatedAt()), Revision: info.GetRevision(),
	}
	if v.Open && v.Failure == "" && v.State != saga.Held && s.GetFailingSince() == 0 { // otherwise it does not apply
		v.Deadline = adminclient.TimeOf(s.GetDeadline())
	}
	if by := s.GetRequestedBy(); by != nil {
		v.RequestedBy, v.Parent = adminclient.NameOf(by.GetSource()), by.GetRequest().GetSaga()
	}
	return v
}

// Timeline describes a saga that was listed with its timeline, and finds out what its open calls wait for.
func Timeline(ctx context.Context, admin nodev1.AdminServiceClient, info *nodev1.SagaInfo) *Saga {
	v, s, x := SagaOf(info), info.GetSaga(), &explainer{admin: admin}
	var unknownSink string
	describe := func(c *recordv1.SagaCall) SagaCall {
		call := callOf(c)
		if saga.IsHeldBack(c) && v.Open {
			v.heldBack = c
		}
		if c.GetState() == recordv1.SagaCall_OPEN && v.Open && !c.GetQuery() {
			v.openCalls = append(v.openCalls, c.GetNumber())
			call.Lane, call.Waits = x.whyOpen(ctx, info, c)
			if call.Lane == adminclient.Unknown {
				unknownSink = c.GetKind()
			}
		}
		return call
	}
	for i, step := range s.GetSteps() {
		shown := SagaStep{
			Number: i + int(step.GetDroppedSteps()) + 1,
			Name:   step.GetName(), At: adminclient.TimeOf(step.GetAt()), Action: strings.ToLower(step.GetAction().String()), Then: step.GetThen(),
			Until: adminclient.TimeOf(step.GetUntil()), Signal: signalOf(step.GetSignal()), Refusal: refusalText(step.GetRefusal()),
		}
		for _, r := range step.GetRequests() {
			request := SagaRequest{SagaCall: describe(r.GetCall()), Irreversible: r.GetIrreversible()}
			if r.GetUndo() != nil || r.GetUndoStep() != "" {
				request.Undo = new(describe(r.GetUndo()))
				request.Undo.Handler, request.Undo.State = r.GetUndoStep(), cmp.Or(unusedUndo(s, r), request.Undo.State)
			}
			shown.Requests = append(shown.Requests, request)
		}
		v.Steps = append(v.Steps, shown)
	}
	for _, signal := range s.GetSignals() {
		v.Signals = append(v.Signals, signalOf(signal))
	}
	if v.State == saga.Held {
		v.parent, _ = adminclient.FindParent(ctx, admin, info) // without an answer, the advice refers to the parent
	}
	v.Advice = v.advice(unknownSink)
	return v
}

// unusedUndo returns the state of an undo that will never be sent, or "".
func unusedUndo(s *recordv1.Saga, r *recordv1.SagaRequest) string {
	switch call, undo := r.GetCall().GetState(), r.GetUndo().GetState(); {
	case undo != recordv1.SagaCall_PLANNED && undo != recordv1.SagaCall_WITHDRAWN:
	case undo == recordv1.SagaCall_WITHDRAWN, call == recordv1.SagaCall_REFUSED, call == recordv1.SagaCall_WITHDRAWN,
		s.GetIrreversible(), s.GetState() == recordv1.Saga_COMPLETED:
		return "unneeded"
	case s.GetState() == recordv1.Saga_ABANDONED:
		return saga.Abandoned
	}
	return ""
}

func callOf(c *recordv1.SagaCall) SagaCall {
	call := SagaCall{
		Number: c.GetNumber(), Type: c.GetMessage().GetType(), Sink: c.GetSink(), Key: c.GetKey(), State: strings.ToLower(c.GetState().String()),
		SentAt: adminclient.TimeOf(c.GetSentAt()), AnsweredAt: adminclient.TimeOf(c.GetAnsweredAt()), Deadline: adminclient.TimeOf(c.GetDeadline()),
		Request: c.GetMessage().GetData(), Reply: c.GetReply().GetData(), Refusal: refusalText(c.GetRefusal()), Settled: c.GetSettled(), Retries: c.GetRetries(),
		ExternalID: c.GetExternalId(),
	}
	if c.GetKind() != "" {
		call.To = c.GetKind() + "/" + c.GetId()
	}
	if c.GetState() == recordv1.SagaCall_POSTPONED {
		call.RetryAt = adminclient.TimeOf(c.GetRetryAt())
	}
	return call
}

func signalOf(s *recordv1.SagaSignal) *SagaSignal {
	if s == nil {
		return nil
	}
	return &SagaSignal{s.GetStep(), s.GetMessage().GetType(), adminclient.TimeOf(s.GetAt()), s.GetMessage().GetData()}
}

func refusalText(r *recordv1.Refusal) string {
	if r.GetReason() == "" || r.GetMessage() == "" {
		return r.GetReason() + r.GetMessage()
	}
	return r.GetReason() + ": " + r.GetMessage()
}

// whyOpen says why a call has no answer yet. It also returns the state of the call's lane if the call is still in it.
func (x *explainer) whyOpen(ctx context.Context, info *nodev1.SagaInfo, c *recordv1.SagaCall) (adminclient.State, string) {
	from := info.GetEntity()
	to := &recordv1.Ref{Tenant: from.GetTenant(), Kind: c.GetKind(), Id: c.GetId()}
	find := func(l *nodev1.InspectedLane, mark func(*recordv1.Row) *recordv1.Request) int {
		return slices.IndexFunc(l.GetRows(), func(row *recordv1.Row) bool {
			return mark(row).GetSaga() == info.GetSaga().GetId() && mark(row).GetCall() == c.GetNumber()
		})
	}
	out := x.showLane(ctx, from, to)
	if i := find(out, (*recordv1.Row).GetRequest); i >= 0 {
		there := x.destination(ctx, out)
		return adminclient.StateOf(out.GetLane(), there.delay), x.why(out, out.GetRows()[i], there)
	}
	back := x.showLane(ctx, to, from)
	if i := find(back, (*recordv1.Row).GetAnswers); i >= 0 {
		return "", "Its answer is on the way back. " + x.why(back, back.GetRows()[i], x.destination(ctx, back))
	}
	for _, l := range []*nodev1.InspectedLane{out, back} {
		if n := len(l.GetRows()); n > 0 && l.GetRows()[n-1].GetLaneSequence() < l.GetLane().GetNumbered() {
			return "", "It or its answer may wait behind many other events. " + x.why(l, l.GetRows()[n-1], x.destination(ctx, l))
		}
	}
	return "", fmt.Sprintf(`Neither it nor its answer was found in a lane. Its destination may still be working on it: run "writ explain --tenant %s --entity %s".`,
		adminclient.ShellWord(to.GetTenant()), adminclient.ShellWord(adminclient.NameOf(to)))
}

// advice says what an operator must do. The argument names the sink that has an unknown call of the saga, if any.
func (s *Saga) advice(unknownSink string) string {
	run := func(action string) string {
		return fmt.Sprintf(`"writ sagas %s %s"`, action, adminclient.SagaFlags(s.Tenant, s.Entity, s.ID))
	}
	switch {
	case s.parent != nil && !s.parent.Knows && s.parent.State != saga.Held:
		return fmt.Sprintf(`No open parent knows it: %v. If the parent may still request it, settle that request first. Otherwise complete it with %s, or run "writ sagas undo" with the same flags.`, s.parent, run("continue"))
	case s.State == saga.Held && s.Parent != "":
		return fmt.Sprintf("Judge it together with its parent, saga %s of %s. Continuing or undoing that one releases this one too.", s.Parent, s.RequestedBy)
	case s.heldBack != nil && !s.heldBack.GetSink():
		return fmt.Sprintf("Find out whether %s has executed call %d. If so, run %s with --happened and its --reply. Otherwise run it with --failed, which sends the request.",
			callOf(s.heldBack).To, s.heldBack.GetNumber(), run("settle"))
	case s.heldBack != nil:
		return fmt.Sprintf("Ask the receiver whether the request was reversed, under any key. If so, run %s with --happened. Otherwise run it with --failed, which sends the undo.", run("settle"))
	case s.State == saga.Held:
		return fmt.Sprintf(`The old cluster may have continued it. Find out from the receivers what happened, and then run %s, or "writ sagas undo" with the same flags.`, run("continue"))
	case s.State == saga.Abandoned:
		return "Writ does nothing more for it. Check the requests that are not undone, and correct them by hand."
	case unknownSink != "":
		return fmt.Sprintf(`Ask the receiver whether the call took effect, and then settle it. "writ sinks settle %s" lists its id.`, adminclient.ShellWord(unknownSink))
	}
	switch s.Problem {
	case saga.StepFailed:
		return fmt.Sprintf("Deploy a corrected handler, and then run %s.", run("retry"))
	case saga.StepMissing:
		return "Deploy a version that declares the step, or finish the deploy on all nodes. The saga then goes on by itself."
	case saga.UndoRejected:
		return fmt.Sprintf(`Fix the cause, and then run %s. If you undo the request by hand instead, use "writ sagas settle --happened". To leave it in effect, use "writ sagas skip".`, run("retry"))
	case saga.RefusedLate:
		return fmt.Sprintf(`It cannot be undone. Fix the cause, and then run %s. To give up, use "writ sagas abandon".`, run("retry"))
	case saga.UnknownOutcome:
		return fmt.Sprintf("Wait until the destination has finished, and find out whether the call took effect. Then run %s with --happened or --failed.", run("settle"))
	case saga.UnreadableReply:
		return fmt.Sprintf("Supply the reply: run %s with --happened and --reply.", run("settle"))
	case saga.NoAnswer:
		return "Restart the lane in which the answer waits, or find out why the destination has not finished. The saga then goes on by itself."
	case saga.PastDeadline:
		return "It is past its deadline, but cannot end yet. Repair or resume the destination that it waits for, and the saga goes on by itself."
	case saga.LaneParked:
		return "Fix the cause, and then replay the lane."
	}
	return ""
}

// findSagas adds those sagas of an entity to the explanation that a filter selects.
func (x *explainer) findSagas(ctx context.Context, of *recordv1.Ref, filter *nodev1.ListSagasRequest) {
	filter.Tenant, filter.Kind, filter.Id, filter.Timeline, filter.Limit = of.GetTenant(), of.GetKind(), of.GetId(), true, sagasShown
	found, err := adminclient.Sagas(ctx, x.admin, filter)
	if err != nil {
		x.found.add("The sagas of %s could not be listed: %s", adminclient.NameOf(of), adminclient.Plain(err.Error()))
	}
	for _, info := range found.GetSagas() {
		if len(x.sagas) < sagasShown {
			x.sagas = append(x.sagas, Timeline(ctx, x.admin, info))
		}
	}
}

func (x *explainer) hasSaga(of *recordv1.Ref, id string) bool {
	return slices.ContainsFunc(x.sagas, func(s *Saga) bool { return s.ID == id && s.Entity == adminclient.NameOf(of) })
}

// showsOpen reports whether a timeline says what a request of an entity waits for.
func (x *explainer) showsOpen(of *recordv1.Ref, request *recordv1.Request) bool {
	return slices.ContainsFunc(x.sagas, func(s *Saga) bool {
		return s.ID == request.GetSaga() && s.Entity == adminclient.NameOf(of) && slices.Contains(s.openCalls, request.GetCall())
	})
}

// addTimelines puts the sagas that were found so far at this place of the explanation.
func (x *explainer) addTimelines() { x.found.add("").sagas = x.sagas }
