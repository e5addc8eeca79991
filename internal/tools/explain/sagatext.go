package explain

import (
	"fmt"
	"io"
	"strings"
	"time"

	"writ/actors/apps/saga"
	"writ/base/textutil"
)

const (
	// sagasShown limits the timelines in an explanation.
	sagasShown = 10
	// messageBytes limits the JSON of a message in a timeline's text.
	messageBytes = 400
)

func (p printer) sagas(list []*Saga) {
	for _, s := range list {
		s.Print(p.out)
	}
	if len(list) == sagasShown {
		p.line(0, `There may be more sagas: see "writ sagas list".`)
	}
}

// Print writes a saga's timeline as text.
func (s *Saga) Print(out io.Writer) {
	p, about := printer{out: out}, s.Command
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
		p.line(0, "Saga %s of %s (%s) is %s at step %s.", s.ID, s.Entity, about, s.State, s.Step)
	} else {
		p.line(0, "Saga %s of %s (%s) was %s after %v.", s.ID, s.Entity, about, s.State, s.UpdatedAt.Sub(s.BeganAt).Round(time.Millisecond))
	}
	for _, step := range s.Steps {
		p.line(1, "%d. %s, at %s%s", step.Number, step.Name, formatTime(step.At), step.text())
		for _, r := range step.Requests {
			if r.Irreversible {
				p.sagaCall("Irreversible: ", r.SagaCall)
			} else {
				p.sagaCall("", r.SagaCall)
			}
			if r.Undo != nil {
				p.sagaCall("Undo: ", *r.Undo)
			}
		}
	}
	for _, signal := range s.Signals {
		p.line(1, "A signal that step %s has not received: %s.", signal.Step, signal.text())
	}
	if s.Failure != "" {
		p.line(0, "The reason to undo it is %s.", s.Failure)
	}
	if s.State == saga.Stuck {
		p.line(0, "It waits for an operator, because %s.", s.Why)
	} else if s.Open {
		p.line(0, "It waits for %s.", s.WaitsFor)
	}
	if s.Reason != "" && s.Problem != saga.LaneParked && s.Problem != saga.UnknownOutcome { // the call shows those
		p.line(0, "The latest error is: %s", s.Reason)
	}
	if !s.Deadline.IsZero() {
		p.line(0, "Its deadline is %s.", formatTime(s.Deadline))
	}
	if s.Advice != "" {
		p.line(0, "%s", s.Advice)
	}
}

func (s SagaStep) text() string {
	text := map[string]string{"sleep": ": sleep", "wait": ": wait for a signal to step " + s.Then, "finish": ": finish", "reject": ": reject"}[s.Action]
	if !s.Until.IsZero() {
		text += " until " + formatTime(s.Until)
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
	return strings.TrimSpace(s.Type+" "+brief(s.Message)) + " at " + formatTime(s.At)
}

func brief(json []byte) string {
	if len(json) > messageBytes {
		return textutil.Truncate(string(json), messageBytes) + "…"
	}
	return string(json)
}

func (p printer) sagaCall(role string, c SagaCall) {
	const depth = 3
	what, state := c.Type+" to "+c.To, strings.ReplaceAll(c.State, "_", " ")
	if c.Type == "" {
		what = "the own undos of " + c.To
	}
	switch {
	case c.To == "":
		what = "handler " + c.Handler
	case c.State == "open":
		state += " since " + ago(c.SentAt.UnixNano())
	case !c.RetryAt.IsZero():
		state += " until " + formatTime(c.RetryAt)
	case !c.SentAt.IsZero() && !c.AnsweredAt.IsZero():
		state += fmt.Sprintf(" at %s, after %v", formatTime(c.AnsweredAt), c.AnsweredAt.Sub(c.SentAt).Round(time.Millisecond))
	}
	if c.Number != 0 {
		what += fmt.Sprintf(" (call %d)", c.Number)
	}
	if c.Settled {
		state += ", as settled by an operator"
	}
	p.line(depth, "%s%s: %s", role, what, state)
	for _, detail := range [][2]string{{"Key: ", c.Key}, {"External id: ", c.ExternalID}, {"Request: ", brief(c.Request)}, {"Reply: ", brief(c.Reply)}, {"", c.Refusal}, {"", c.Waits}} {
		if detail[1] != "" && detail[1] != "{}" {
			p.line(depth+1, "%s%s", detail[0], detail[1])
		}
	}
}
