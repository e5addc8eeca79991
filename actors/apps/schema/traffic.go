package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// sender is a program as the kinds of other programs see it. A manifest names the kinds to which it sends, but not
// all the messages. It is therefore assumed to send each message of which both sides have a copy.
type sender struct {
	program string
	kinds   []*model.Definition
	// requests holds the commands whose answers its kinds handle, by their destination.
	requests map[string][]string
}

func sendersIn(registry *model.Registry) map[string]*sender {
	all := map[string]*sender{}
	for def := range registry.All() {
		program := def.App
		if all[program] == nil {
			all[program] = &sender{program: program, requests: map[string][]string{}}
		}
		s := all[program]
		s.kinds = append(s.kinds, def)
		for _, r := range def.Requests {
			s.requests[r.GetKind()] = append(s.requests[r.GetKind()], r.GetCommand())
		}
	}
	return all
}

// everyKind stands for all destinations in a manifest's emits_to.
const everyKind = "*"

// named returns the destinations that the program's manifest names.
func (s *sender) named() []string {
	return slices.DeleteFunc(slices.Clone(s.kinds[0].EmitsTo), func(kind string) bool { return kind == everyKind })
}

// sendsToAll reports whether the program may send to any kind.
func (s *sender) sendsToAll() bool {
	return s.program == Compiled || slices.Contains(s.kinds[0].EmitsTo, everyKind)
}

// copyOf returns the program's copy of a message, or nil.
func (s *sender) copyOf(name string) protoreflect.MessageDescriptor {
	if t := s.kinds[0].Messages[protoreflect.FullName(name)]; t != nil {
		return t.Descriptor()
	}
	if s.program != Compiled || strings.HasPrefix(name, "writ.") || strings.HasPrefix(name, "google.") { // every binary has those
		return nil
	}
	return linkedMessage(protoreflect.FullName(name))
}

// CheckTraffic warns of the messages that a program and the others may send each other, and that their receiver
// would refuse or misread. The registry has all programs' kinds, and the history ends before the program's change.
func (h *History) CheckTraffic(program string, registry *model.Registry, sinks map[string]*nodev1.Definition) (changes []Change) {
	for _, from := range sendersIn(registry) {
		destinations := from.named()
		if from.sendsToAll() {
			destinations = append(destinations, registry.Kinds()...)
			destinations = slices.AppendSeq(destinations, maps.Keys(h.program(program).GetKinds()))
		}
		slices.Sort(destinations)
		var receivers []*model.Definition
		for _, kind := range slices.Compact(destinations) {
			l := &link{subject: "kind " + kind, history: h, program: program, from: from, kind: kind, def: registry.Kind(kind)}
			l.was, l.to = h.Kind(kind)
			if l.def != nil {
				l.to = l.def.App
				receivers = append(receivers, l.def)
			}
			isSink := sinks[kind] != nil || registry.Sinks()[kind] != ""
			if !isSink && l.to != from.program && (from.program == program || l.to == program && (l.was != nil || l.def != nil)) {
				l.check()
			}
			changes = append(changes, l.changes...)
		}
		if from.program == program && program != Compiled && len(receivers) > 0 {
			changes = append(changes, h.unhandled(from, registry, receivers)...)
		}
	}
	return changes
}

// unhandled warns of an app's new messages that neither its own kinds nor their receivers use.
func (h *History) unhandled(from *sender, registry *model.Registry, receivers []*model.Definition) (changes []Change) {
	if h.Fingerprint(from.program) == 0 { // all are new, including the unused ones in a shared file
		return nil
	}
	used, names := messageSet{}, []string{}
	for _, def := range slices.Concat(from.kinds, receivers) {
		maps.Copy(used, storedMessages(registry, def))
		for query, reply := range replies(def.Queries(), def.Query) {
			used.addNamed(registry, def, query, reply)
		}
	}
	for _, def := range receivers {
		names = append(names, fmt.Sprintf("kind %s of %s", def.Name(), ProgramName(def.App)))
	}
	if from.sendsToAll() {
		names = []string{"any kind"}
	}
	own, inFields := from.kinds[0].Messages, messageSet{}
	for _, t := range own {
		for i := range t.Descriptor().Fields().Len() {
			inFields.add(t.Descriptor().Fields().Get(i).Message())
		}
	}
	deployed, _ := h.program(from.program).messages()
	for name := range own {
		if used[name] == nil && inFields[name] == nil && (deployed[name] == nil || IsRemoved(deployed[name])) {
			changes = append(changes, Change{Subject: string(name), Text: fmt.Sprintf(
				"it is new, and is not handled by %s; if this version sends it there, deploy the receiver first", strings.Join(names, ", or by "))})
		}
	}
	return changes
}

// link compares what one program may send to a kind of another with what that kind handles.
type link struct {
	diff
	history *History
	// program is the one that changes. It is the sender, or "to", which has the kind.
	program, to string
	from        *sender
	kind        string
	// was is the kind before the change, and def after it. Either may be nil.
	was *nodev1.KindHistory
	def *model.Definition
}

func (l *link) check() {
	from, to, deployed := ProgramName(l.from.program), ProgramName(l.to), l.was.GetSchema()
	var sent []string
	if l.program == l.to && !l.was.GetRemoved() {
		sent = slices.Concat(deployed.GetEvents(), slices.Collect(maps.Keys(keyNames(deployed))), slices.Collect(maps.Keys(deployed.GetQueries())))
	}
	if l.def != nil {
		sent = slices.Concat(sent, l.def.Events(), l.def.Commands(), l.def.Queries())
	}
	sent = slices.DeleteFunc(sent, func(name string) bool { return l.from.copyOf(name) == nil })
	sent = append(sent, l.from.requests[l.kind]...)
	switch {
	case l.def != nil:
	case l.program == l.from.program:
		l.add(false, "%s sends to it, but no kind or sink has this name", from).advise("deploy or define the receiver first")
		return
	case len(sent) > 0 || slices.Contains(l.from.named(), l.kind):
		l.add(false, "it is removed, but %s sends to it", from).so("its requests would fail and its events would park").
			advise("first deploy a version of %s that does not", from)
		return
	}
	slices.Sort(sent)
	for _, name := range slices.Compact(sent) {
		handlers := slices.DeleteFunc([]*model.Handler{l.def.Event(name), l.def.Command(name), l.def.Query(name)}, func(h *model.Handler) bool { return h == nil })
		if len(handlers) == 0 {
			l.add(false, "%s may send it %s, which %s would not handle", from, name, to).advise("%s", l.order(l.from.program, l.to))
		}
		for _, h := range handlers {
			l.compare(l.from.copyOf(name), h.Type.Descriptor(), l.from.program, l.to)
			l.request(name, h)
		}
	}
}

// request checks that the sender may still make a request, and can read its reply.
func (l *link) request(name string, h *model.Handler) {
	from := ProgramName(l.from.program)
	deployed, wasPublic := l.was.GetSchema().GetCommands()[name]
	allowed := slices.ContainsFunc(l.from.kinds, func(def *model.Definition) bool { return slices.Contains(h.RequestedBy, def.Name()) })
	if h.Private() && !allowed && (wasPublic || len(h.RequestedBy) > 0 || slices.Contains(l.from.requests[l.kind], name)) {
		l.add(false, "%s may request %s, which is private in %s", from, name, ProgramName(l.to)).advise("first let its kind request the command")
	}
	if h.Reply == nil {
		return
	}
	if !wasPublic {
		deployed = l.was.GetSchema().GetQueries()[name]
	}
	reply := h.Reply.Descriptor()
	if l.from.copyOf(deployed) != nil && deployed != string(reply.FullName()) {
		l.add(false, "the reply to %s is no longer a %s, which %s expects", name, deployed, from).advise("add a new handler instead, and then deploy %s", from)
	}
	l.compare(reply, l.from.copyOf(string(reply.FullName())), l.to, l.from.program)
}

// order returns the safe order of deploys if a writer has something that its reader lacks.
func (l *link) order(writer, reader string) string {
	if l.program == writer {
		return fmt.Sprintf("deploy %s with it first", ProgramName(reader))
	}
	return fmt.Sprintf("deploy %s without it first", ProgramName(writer))
}

// compare checks two programs' copies of a message, either of which may be nil.
func (l *link) compare(written, read protoreflect.MessageDescriptor, writer, reader string) {
	if written == nil || read == nil {
		return
	}
	from, to := ProgramName(writer), ProgramName(reader)
	for _, m := range mismatches(written, read) {
		switch {
		case m.effect == misread:
			// A binary's check cannot tell the differences that it adds from those that the teams live with.
			l.add(l.program != Compiled, "%s sends %s, which %s defines differently", from, m.member, to).so("it may be misread").advise("make the two copies equal")
		case m.effect == absent:
			l.add(false, "%s requires %s, which %s does not send", to, m.member, from).advise("deploy %s with it first", from)
		case m.effect == unknownValue, m.effect == unknownField && reader == l.to: // a caller ignores a reply's new fields
			change := l.add(false, "%s may send %s, which %s does not know", from, m.member, to)
			if l.program == writer && reader == l.to {
				change.so("such messages may stop their lanes, even after a rollback")
			}
			change.advise("%s", l.order(writer, reader))
		}
	}
	if l.program != writer || l.history.Fingerprint(writer) == 0 {
		return
	}
	for _, m := range mismatches(read, written) {
		if m.effect == unknownField || m.effect == reservedField {
			l.add(false, "%s reads %s, which %s would not send", to, m.member, from).advise("if it needs the value, deploy %s without it first", to)
		}
	}
}
