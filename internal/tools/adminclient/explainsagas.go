package adminclient

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/internal/base/util/truncate"
	"writ/internal/kinds/saga"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// sagasShown limits the timelines in an explanation.
	sagasShown = 10
	// messageBytes limits the JSON of a message in a timeline's text.
	messageBytes = 400
)

// findSagas adds those sagas of an entity to the explanation that a filter selects.
func (x *explainer) findSagas(ctx context.Context, of *recordv1.Ref, filter *nodev1.ListSagasRequest) {
	filter.Tenant, filter.Kind, filter.Id, filter.Timeline, filter.Limit = of.GetTenant(), of.GetKind(), of.GetId(), true, sagasShown
	found, err := Sagas(ctx, x.admin, filter)
	if err != nil {
		x.say(0, "The sagas of %s could not be listed: %s", NameOf(of), Plain(err.Error()))
	}
	for _, info := range found.GetSagas() {
		if len(x.sagas) < sagasShown {
			x.sagas = append(x.sagas, Timeline(ctx, x.admin, info))
		}
	}
}

func (x *explainer) hasSaga(of *recordv1.Ref, id string) bool {
	return slices.ContainsFunc(x.sagas, func(s *Saga) bool { return s.ID == id && s.Entity == NameOf(of) })
}

// showsOpen reports whether a timeline says what a request of an entity waits for.
func (x *explainer) showsOpen(of *recordv1.Ref, request *recordv1.Request) bool {
	return slices.ContainsFunc(x.sagas, func(s *Saga) bool {
		return s.ID == request.GetSaga() && s.Entity == NameOf(of) && slices.Contains(s.openCalls, request.GetCall())
	})
}

func (x *explainer) saySagas() {
	if x.withoutTimelines {
		return
	}
	for _, s := range x.sagas {
		s.Print(x.out)
	}
	if len(x.sagas) == sagasShown {
		x.say(0, `There may be more sagas: see "writ sagas list".`)
	}
}

// Print writes a saga's timeline as text.
func (s *Saga) Print(out io.Writer) {
	x, about := &explainer{out: out}, s.Command
	if s.Key != "" {
		about += fmt.Sprintf(", key %q", s.Key)
	}
	if s.Label != "" {
		about += fmt.Sprintf(", label %q", s.Label)
	}
	if s.RequestedBy != "" {
		about += ", requested by " + s.RequestedBy
	}
	if s.Open {
		x.say(0, "Saga %s of %s (%s) is %s at step %s.", s.ID, s.Entity, about, s.State, s.Step)
	} else {
		x.say(0, "Saga %s of %s (%s) was %s after %v.", s.ID, s.Entity, about, s.State, s.UpdatedAt.Sub(s.BeganAt).Round(time.Millisecond))
	}
	for _, step := range s.Steps {
		x.say(1, "%d. %s, at %s%s", step.Number, step.Name, stamp(step.At), step.text())
		for _, r := range step.Requests {
			if r.Irreversible {
				x.sagaCall("Irreversible: ", r.SagaCall)
			} else {
				x.sagaCall("", r.SagaCall)
			}
			if r.Undo != nil {
				x.sagaCall("Undo: ", *r.Undo)
			}
		}
	}
	for _, signal := range s.Signals {
		x.say(1, "A signal that step %s has not received: %s.", signal.Step, signal.text())
	}
	if s.Failure != "" {
		x.say(0, "The reason to undo it is %s.", s.Failure)
	}
	if s.State == saga.Stuck {
		x.say(0, "It waits for an operator, because %s.", s.Why)
	} else if s.Open {
		x.say(0, "It waits for %s.", s.WaitsFor)
	}
	if s.Reason != "" && s.Problem != saga.LaneParked && s.Problem != saga.UnknownOutcome { // the call shows those
		x.say(0, "The latest error is: %s", s.Reason)
	}
	if !s.Deadline.IsZero() {
		x.say(0, "Its deadline is %s.", stamp(s.Deadline))
	}
	if s.Advice != "" {
		x.say(0, "%s", s.Advice)
	}
}

func (s SagaStep) text() string {
	text := map[string]string{"sleep": ": sleep", "wait": ": wait for a signal to step " + s.Then, "finish": ": finish", "reject": ": reject"}[s.Action]
	if !s.Until.IsZero() {
		text += " until " + stamp(s.Until)
	}
	if s.Signal != nil {
		text += "; got " + s.Signal.text()
	}
	if s.Refusal != "" {
		text += "; " + s.Refusal
	}
	return text
}

func (s *SagaSignal) text() string {
	return strings.TrimSpace(s.Type+" "+brief(s.Message)) + " at " + stamp(s.At)
}

func brief(json []byte) string {
	if len(json) > messageBytes {
		return truncate.UTF8(string(json), messageBytes) + "…"
	}
	return string(json)
}

func (x *explainer) sagaCall(role string, c SagaCall) {
	const depth = 3
	what, state := c.Type+" to "+c.To, strings.ReplaceAll(c.State, "_", " ")
	if c.Type == "" {
		what = "the own undos of " + c.To
	}
	switch {
	case c.To == "":
		what = "handler " + c.Handler
	case c.State == "open":
		state += " since " + x.ago(c.SentAt.UnixNano())
	case !c.RetryAt.IsZero():
		state += " until " + stamp(c.RetryAt)
	case !c.SentAt.IsZero() && !c.AnsweredAt.IsZero():
		state += fmt.Sprintf(" at %s, after %v", stamp(c.AnsweredAt), c.AnsweredAt.Sub(c.SentAt).Round(time.Millisecond))
	}
	if c.Number != 0 {
		what += fmt.Sprintf(" (call %d)", c.Number)
	}
	if c.Settled {
		state += ", as settled by an operator"
	}
	x.say(depth, "%s%s: %s", role, what, state)
	for _, detail := range [][2]string{{"Key: ", c.Key}, {"Request: ", brief(c.Request)}, {"Reply: ", brief(c.Reply)}, {"", c.Refusal}, {"", c.Waits}} {
		if detail[1] != "" && detail[1] != "{}" {
			x.say(depth+1, "%s%s", detail[0], detail[1])
		}
	}
}
