package schema

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// linkedMessage returns a message as this binary defines it, or nil if this binary lacks it.
func linkedMessage(name protoreflect.FullName) protoreflect.MessageDescriptor {
	t, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil {
		return nil
	}
	return t.Descriptor()
}

// messageIn returns the descriptor of the named message type. It looks in the registry's apps first and then
// in this binary, and returns nil if neither defines the type.
func messageIn(registry *model.Registry, name protoreflect.FullName) protoreflect.MessageDescriptor {
	if registry != nil {
		if t := registry.Load().Messages[name]; t != nil {
			return t.Descriptor()
		}
	}
	return linkedMessage(name)
}

// storedMessages returns the messages of a kind's states, tables, journals, timers, events, stored replies and
// calls to sinks, without those of their fields.
func storedMessages(registry *model.Registry, def *model.Definition) messageSet {
	all := encodedMessages(registry, def)
	all.addNamed(registry, def, def.SinkMessages()...)
	return all
}

// encodedMessages is like storedMessages, but leaves out the replies that sinks store as JSON.
func encodedMessages(registry *model.Registry, def *model.Definition) messageSet {
	types := slices.Collect(maps.Values(def.Tables))
	for _, j := range def.Journals() {
		types = append(types, j.Type)
	}
	for _, upgrades := range def.TableUpgrades {
		for _, u := range upgrades {
			types = append(types, u.From)
		}
	}
	for _, name := range def.Commands() {
		types = append(types, def.Command(name).Type, def.Command(name).Reply)
	}
	for _, name := range def.Events() {
		types = append(types, def.Event(name).Type)
	}
	state := def.NewState().ProtoReflect().Descriptor()
	all := messageSet{state.FullName(): state}
	for _, t := range types {
		if t != nil {
			all[t.Descriptor().FullName()] = t.Descriptor()
		}
	}
	all.addNamed(registry, def, def.FormerStates()...)
	all.addNamed(registry, def, def.FunctionReplies...)
	for _, name := range def.Commands() {
		for _, step := range def.Command(name).Saga.GetSteps() {
			switch role := step.GetRole(); {
			case step.GetInput() != "":
				all.addNamed(registry, def, step.GetInput())
			case role != appv1.Step_RECOVERY && role < appv1.Step_UNDONE: // it takes the reply of any sink
				all.addNamed(registry, def, def.SinkMessages()...)
			}
		}
	}
	for _, r := range def.Requests {
		all.addNamed(registry, def, r.GetCommand(), r.GetReply())
	}
	for requestAndReply := range slices.Chunk(def.SinkMessages(), 2) {
		all.addNamed(registry, def, requestAndReply[0])
	}
	return all
}

// addNamed adds messages as a kind's program defines them, without those of their fields.
func (s messageSet) addNamed(registry *model.Registry, def *model.Definition, names ...string) {
	if def.App == Compiled {
		registry = nil
	}
	for _, name := range names {
		if d := messageIn(registry, protoreflect.FullName(name)); d != nil {
			s[d.FullName()] = d
		}
	}
}

// answerEvent is the event that tells an entity how its call to a sink has ended.
const answerEvent = "writ.sink.v1.Answer"

// HandlesAnswers reports whether the last version of a kind, which may have been removed, handles answers of sinks.
func HandlesAnswers(h *nodev1.SchemaHistory, kind string) bool {
	for _, p := range h.GetPrograms() {
		if slices.Contains(p.GetKinds()[kind].GetSchema().GetEvents(), answerEvent) {
			return true
		}
	}
	return false
}

// describeKinds describes the kinds in a registry that belong to a program. It also returns all messages in the
// files that define what they store, and their queries. For an app, the registry must have no other app.
func describeKinds(registry *model.Registry, program string) (map[string]*nodev1.KindHistory, messageSet) {
	kinds, all := map[string]*nodev1.KindHistory{}, messageSet{}
	for _, t := range registry.Load().Messages {
		if program != Compiled {
			all.add(t.Descriptor())
		}
	}
	for name, def := range kindsOf(registry, program) {
		kinds[name] = &nodev1.KindHistory{Schema: Describe(def)}
		if events := &kinds[name].Schema.Events; def.Event(answerEvent) != nil && !slices.Contains(*events, answerEvent) {
			*events = append(*events, answerEvent)
		}
		stored := storedMessages(registry, def)
		for _, message := range slices.Sorted(maps.Keys(stored)) {
			kinds[name].Stored = append(kinds[name].Stored, string(message))
			all.addNested(stored[message].ParentFile().Messages())
		}
		for _, query := range def.Queries() {
			for _, t := range []protoreflect.MessageType{def.Query(query).Type, def.Query(query).Reply} {
				if t != nil {
					all.addNested(t.Descriptor().ParentFile().Messages())
				}
			}
		}
	}
	return kinds, all
}

// messageSet holds messages by their full names.
type messageSet map[protoreflect.FullName]protoreflect.MessageDescriptor

// add adds a message, which may be nil, and all messages that it can contain.
func (s messageSet) add(d protoreflect.MessageDescriptor) {
	if d == nil || s[d.FullName()] != nil {
		return
	}
	s[d.FullName()] = d
	for i := range d.Fields().Len() {
		s.add(d.Fields().Get(i).Message())
	}
}

// addNested adds messages, and also those that are defined inside them.
func (s messageSet) addNested(messages protoreflect.MessageDescriptors) {
	for i := range messages.Len() {
		s.add(messages.Get(i))
		s.addNested(messages.Get(i).Messages())
	}
}

// withEnums returns the names of the messages, and of the enums in their fields.
func (s messageSet) withEnums() map[protoreflect.FullName]bool {
	names := map[protoreflect.FullName]bool{}
	for name, d := range s {
		names[name] = true
		for i := range d.Fields().Len() {
			if enum := d.Fields().Get(i).Enum(); enum != nil {
				names[enum.FullName()] = true
			}
		}
	}
	return names
}
