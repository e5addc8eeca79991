package schema

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
)

// Message returns a message with every field that it has had, as the program of a kind defines it, or nil. If the
// kind is unknown, any program's definition is returned.
func (h *History) Message(kind string, name protoreflect.FullName) protoreflect.MessageDescriptor {
	if k, owner := h.Kind(kind); k != nil {
		messages, _ := h.program(owner).messages()
		return messages[name]
	}
	var removed protoreflect.MessageDescriptor
	for _, owner := range slices.Sorted(maps.Keys(h.Stored().GetPrograms())) {
		switch messages, _ := h.program(owner).messages(); {
		case messages[name] == nil:
		case isCurrent(messages[name]):
			return messages[name]
		case removed == nil:
			removed = messages[name]
		}
	}
	return removed
}

// KeyNames maps every command that a kind has had to the name under which its keys are stored, or to "" if it
// stores none.
func (h *History) KeyNames(kind string) map[string]string {
	k, _ := h.Kind(kind)
	names := map[string]string{}
	maps.Copy(names, k.GetFormerCommands())
	maps.Copy(names, keyNames(k.GetSchema()))
	return names
}

// DropRemoved drops the removed fields from a stored message that a kind is about to handle. It reports
// whether the kind may handle the rest, which is false if a newer version has written a part of it. The emitter
// is the kind that has written the message.
func (h *History) DropRemoved(kind, emitter string, m proto.Message) bool {
	k, owner := h.Kind(kind)
	if k == nil {
		return false
	}
	p := h.program(owner)
	messages, _ := p.messages() // without them, nothing is dropped
	eachMessage(m.ProtoReflect(), func(m protoreflect.Message) {
		d := messages[m.Descriptor().FullName()]
		var kept []byte
		for raw := m.GetUnknown(); len(raw) > 0 && d != nil; {
			number, _, size := protowire.ConsumeField(raw)
			if size < 0 {
				return
			}
			f, name := d.Fields().ByNumber(number), member(number, d)
			removed := f != nil && IsRemoved(f) || d.ReservedRanges().Has(number) || p.GetRemoved()[name] != ""
			if !removed || slices.Contains(p.GetUnsettled(), name) {
				kept = append(kept, raw[:size]...)
			}
			raw = raw[size:]
			if len(raw) == 0 {
				m.SetUnknown(kept)
			}
		}
	})
	// Handlers get an undeclared enum value as a bare number, unless a version that declares it may follow.
	known := proto.Clone(m)
	eachMessage(known.ProtoReflect(), func(m protoreflect.Message) {
		for f, v := range m.Range {
			enum, expected := fieldtype.Element(f).Enum(), false
			eachValue(f, v, func(v protoreflect.Value) {
				expected = expected || enum != nil && enum.Values().ByNumber(v.Enum()) == nil && h.expects(owner, emitter, m.Descriptor().FullName(), f.Number(), v.Enum())
			})
			if enum != nil && !expected {
				m.Clear(f)
			}
		}
	})
	_, unknown := model.DropReserved(known)
	return !unknown
}

// expects reports whether a program may yet learn an enum value in a field: because one of its versions that
// may still run has it, or because the emitter's program has it and this one never did.
func (h *History) expects(owner, emitter string, message protoreflect.FullName, field protoreflect.FieldNumber, value protoreflect.EnumNumber) bool {
	programs := []string{owner}
	if k, sender := h.Kind(emitter); k != nil {
		programs = append(programs, sender)
	}
	for _, name := range programs {
		messages, _ := h.programs[name].messages()
		if messages[message] == nil {
			if name == owner {
				return true
			}
			continue
		}
		f := messages[message].Fields().ByNumber(field)
		if f == nil || fieldtype.Element(f).Enum() == nil {
			continue
		}
		enum := fieldtype.Element(f).Enum()
		if v := enum.Values().ByNumber(value); v != nil && (name == owner || isCurrent(v)) {
			return isCurrent(v) || slices.Contains(h.programs[name].GetUnsettled(), member(value, enum))
		}
	}
	return false
}

// eachMessage visits a message, and then the messages in its fields.
func eachMessage(m protoreflect.Message, visit func(protoreflect.Message)) {
	visit(m)
	for f, v := range m.Range {
		if fieldtype.Element(f).Message() != nil {
			eachValue(f, v, func(v protoreflect.Value) { eachMessage(v.Message(), visit) })
		}
	}
}

// eachValue visits a field's value, or the elements of a list or a map.
func eachValue(f protoreflect.FieldDescriptor, v protoreflect.Value, visit func(protoreflect.Value)) {
	switch {
	case f.IsMap():
		for _, element := range v.Map().Range {
			visit(element)
		}
	case f.IsList():
		for i := range v.List().Len() {
			visit(v.List().Get(i))
		}
	default:
		visit(v)
	}
}
