package entity

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// DropReserved is like [UnknownField], but for a stored message. It first removes, at any depth, the fields
// whose numbers are reserved in the message's type. An older binary wrote those fields, so they are safe to
// drop. Any other unknown field may come from a newer binary, and must not be lost.
//
// Deprecated: Only Writ's runtime uses this.
func DropReserved(m proto.Message) (unknown string, found bool) {
	if _, found := UnknownField(m); !found {
		return "", false
	}
	_ = protorange.Range(m.ProtoReflect(), func(at protopath.Values) error { // only the callback could fail
		if m, ok := at.Index(-1).Value.Interface().(protoreflect.Message); ok && len(m.GetUnknown()) > 0 {
			m.SetUnknown(withoutReserved(m.GetUnknown(), m.Descriptor().ReservedRanges()))
		}
		return nil
	})
	return UnknownField(m)
}

func withoutReserved(raw []byte, reserved protoreflect.FieldRanges) (kept []byte) {
	for len(raw) > 0 {
		number, _, n := protowire.ConsumeField(raw)
		if n < 0 {
			return append(kept, raw...)
		}
		if !reserved.Has(number) {
			kept = append(kept, raw[:n]...)
		}
		raw = raw[n:]
	}
	return kept
}
