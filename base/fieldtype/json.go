package fieldtype

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	schemav1 "writ/proto/writ/schema/v1"
)

// IsJSON reports whether the field is a string that holds JSON.
func (t Type) IsJSON() bool { return t.GetType() == schemav1.Type_JSON }

// FirstJSON returns the least name of a JSON field in the messages or in those within them, or "".
func FirstJSON(messages ...protoreflect.MessageDescriptor) (name protoreflect.FullName) {
	for _, f := range Declared(messages...) {
		if Of(f).IsJSON() && (name == "" || f.FullName() < name) {
			name = f.FullName()
		}
	}
	return name
}

// HasJSON reports whether a message type, or one within it, has a JSON field.
func HasJSON(m protoreflect.MessageDescriptor) bool { return analyze(m).hasJSON }

// MayHaveJSON is like [HasJSON], but also counts an Any.
func MayHaveJSON(m protoreflect.MessageDescriptor) bool {
	a := analyze(m)
	return a.hasJSON || a.hasAny
}

func hasAny(m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if m == nil || seen[m.FullName()] {
		return false
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		if hasAny(m.Fields().Get(i).Message(), seen) {
			return true
		}
	}
	return m.FullName() == "google.protobuf.Any"
}

// Marshal encodes a message that a handler has written. It fails if a JSON field holds anything else.
func Marshal(m proto.Message) ([]byte, error) {
	if m != nil && HasJSON(m.ProtoReflect().Descriptor()) {
		bad := slices.DeleteFunc(CheckStored(m), func(v Violation) bool { return !Of(v.Field).IsJSON() })
		if len(bad) > 0 {
			return nil, Error(bad)
		}
	}
	return proto.MarshalOptions{Deterministic: true}.Marshal(m)
}
