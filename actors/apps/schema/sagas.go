package schema

import (
	"fmt"
	"slices"
	"strings"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// sagas compares the program with what the open sagas need. None of these changes makes a node misread data, because a
// saga whose step is missing waits for the next deploy.
func (c *check) sagas() {
	type finding struct{ subject, text string }
	affected := map[finding]uint64{}
	for _, open := range c.Sagas {
		var texts []string
		if c.concerns(open.GetKind()) {
			texts = c.brokenSteps(open.GetKind(), open.GetCommand(), open.GetNeededSteps())
		}
		for _, request := range open.GetNeededRequests() {
			if text := c.brokenRequest(open.GetKind(), request); text != "" {
				texts = append(texts, text)
			}
		}
		for _, text := range texts {
			affected[finding{sagaSubject(open.GetKind(), open.GetCommand()), text}] += open.GetCount()
		}
	}
	for f, n := range affected {
		c.report.Add(Change{Breaks: true, Subject: f.subject, Text: f.text, Sagas: n})
	}
	// The deployed version keeps running until the switch, so any of its steps can still come into use.
	risk := ". No saga needs it now, but one that does by the time of the switch gets stuck"
	if c.SagasUnread {
		risk = `. Running sagas may need it: to find out, use a token with the permission "view"`
	}
	for kind, history := range c.deployed() {
		for command, was := range history.GetSchema().GetOptions().GetSagas() {
			var steps []string
			for _, step := range was.GetSteps() {
				if step.GetRole() < appv1.Step_UNDONE { // no saga refers to it by name
					steps = append(steps, model.OriginalName(step))
				}
			}
			for _, text := range c.brokenSteps(kind, command, steps) {
				if subject := sagaSubject(kind, command); affected[finding{subject, text}] == 0 {
					c.report.Add(Change{Breaks: c.SagasUnread, Subject: subject, Text: text + risk})
				}
			}
		}
	}
}

// SagasNeeding returns how many of the counted sagas belong to one of the kinds, or may still send it a request.
func SagasNeeding(counts []*nodev1.SagaCount, kinds []string) (n uint64) {
	isListed := func(request string) bool {
		kind, _, _ := strings.Cut(request, "/")
		return slices.Contains(kinds, kind)
	}
	for _, c := range counts {
		if isListed(c.GetKind()) || slices.ContainsFunc(c.GetNeededRequests(), isListed) {
			n += c.GetCount()
		}
	}
	return n
}

func sagaSubject(kind, command string) string {
	return fmt.Sprintf("saga %s of kind %s", command, kind)
}

const keepForSagas = "keep it until the sagas that need it have ended"

// brokenSteps returns why the new version could not run the steps of a saga, which are given by their original names.
func (c *check) brokenSteps(kind, command string, steps []string) (texts []string) {
	def := c.registry.Kind(kind)
	if def == nil || def.Command(command) == nil || def.Command(command).Saga == nil {
		return []string{"it is not in this version; " + keepForSagas}
	}
	history, _ := c.History.Kind(kind)
	deployed, next := history.GetSchema().GetOptions().GetSagas()[command], def.Command(command).Saga
	for _, name := range steps {
		add := func(format string, args ...any) {
			texts = append(texts, fmt.Sprintf("step %q ", name)+fmt.Sprintf(format, args...))
		}
		switch was, is := model.FindStep(deployed, name), model.FindStep(next, name); {
		case is == nil:
			add("is not in this version; %s, or list it as the first former name of its successor", keepForSagas)
		case model.OriginalName(is) != name:
			add("would be stored as %q, so its signals and keys would change; make %q its first former name", model.OriginalName(is), name)
		case was == nil:
		case was.GetRole() != is.GetRole():
			add("changes its role from %s to %s; %s, and add a new step", strings.ToLower(was.GetRole().String()), strings.ToLower(is.GetRole().String()), keepForSagas)
		case !takes(is.GetInput(), was.GetInput()):
			add("takes a %s instead of a %s; %s, and add a new step", is.GetInput(), was.GetInput(), keepForSagas)
		}
	}
	return texts
}

// takes reports whether a handler with the given input can be called with a message.
func takes(input, message string) bool {
	_, err := model.ReplyAs(input, message, nil)
	return err == nil
}

// brokenRequest returns why a saga of a kind could not complete a request in the new version, or "".
func (c *check) brokenRequest(kind, request string) string {
	to, message, _ := strings.Cut(request, "/")
	history, _ := c.History.Kind(to)
	def := c.registry.Kind(to)
	if def == nil && (history == nil || history.GetRemoved()) {
		if own := c.own[kind]; own != nil && history == nil && own.SinkReplies[model.SinkRequest{Sink: to, Type: message}] == "" {
			return fmt.Sprintf("its request %s to sink %q is not declared in this version; %s", message, to, keepForSagas)
		}
		return ""
	}
	if !c.concerns(to) {
		return ""
	}
	if def != nil && def.Query(message) != nil && history.GetSchema().GetCommands()[message] == "" { // it is a query
		return ""
	}
	if def == nil || def.Command(message) == nil {
		return fmt.Sprintf("kind %q does not handle its request or undo %s; %s", to, message, keepForSagas)
	}
	switch h, reply := def.Command(message), history.GetSchema().GetCommands()[message]; {
	case h.Private() && !slices.Contains(h.RequestedBy, kind):
		return fmt.Sprintf("command %s of kind %q is private, and would refuse its request or undo; let kind %q request it", message, to, kind)
	case h.Reply != nil && reply != model.NoInput && !takes(reply, string(h.Reply.Descriptor().FullName())):
		return fmt.Sprintf("the reply to its request %s is no longer a %s; %s", message, reply, keepForSagas)
	}
	return ""
}
