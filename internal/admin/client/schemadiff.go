package client

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// compareMessage lists how a message's fields differ from those that are deployed.
func compareMessage(old, next protoreflect.MessageDescriptor) (changes []SchemaChange) {
	add := func(breaks bool, f protoreflect.FieldDescriptor, format string, args ...any) {
		text := fmt.Sprintf("field %d (%s) ", f.Number(), f.Name()) + fmt.Sprintf(format, args...)
		changes = append(changes, SchemaChange{Breaks: breaks, Subject: string(old.FullName()), Text: text})
	}
	for i := range old.Fields().Len() {
		was := old.Fields().Get(i)
		is := next.Fields().ByNumber(was.Number())
		switch {
		case is == nil && next.ReservedRanges().Has(was.Number()):
			add(false, was, "is removed; stored timers and events lose its value, and clients that still send it are refused")
		case is == nil:
			add(true, was, `is removed but not reserved, so timers and events that hold it stop; add "reserved %d;"`, was.Number())
		case encoding(was) != encoding(is):
			add(true, was, "changes from %s to %s, which cannot read stored values; use a new field number", fieldType(was), fieldType(is))
		case fieldType(was) != fieldType(is):
			add(false, was, "changes from %s to %s; check that stored values keep their meaning", fieldType(was), fieldType(is))
		}
		if is != nil && is.Name() != was.Name() {
			add(false, was, "is renamed to %s; JSON clients, source routes and sink receivers use the name", is.Name())
		}
	}
	for i := range next.Fields().Len() {
		if is := next.Fields().Get(i); old.ReservedRanges().Has(is.Number()) {
			add(true, is, "reuses a reserved number, which stored data may hold with another meaning")
		}
	}
	return changes
}

func fieldType(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	switch {
	case f.IsMap():
		return fmt.Sprintf("map<%s, %s>", fieldType(f.MapKey()), fieldType(f.MapValue()))
	case f.Message() != nil:
		name = string(f.Message().FullName())
	case f.Enum() != nil:
		name = string(f.Enum().FullName())
	}
	if f.IsList() {
		return "repeated " + name
	}
	return name
}

// encoding is equal for the types that protobuf allows a field to change between.
func encoding(f protoreflect.FieldDescriptor) string {
	if f.IsMap() {
		return encoding(f.MapKey()) + " to " + encoding(f.MapValue())
	}
	name := f.Kind().String()
	switch f.Kind() { // the others are compatible only with themselves
	case protoreflect.StringKind, protoreflect.BytesKind:
		return "bytes"
	case protoreflect.MessageKind:
		return "message"
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind, protoreflect.BoolKind, protoreflect.EnumKind:
		name = "varint"
	case protoreflect.Sint32Kind, protoreflect.Sint64Kind:
		name = "zigzag"
	case protoreflect.Sfixed32Kind:
		name = "fixed32"
	case protoreflect.Sfixed64Kind:
		name = "fixed64"
	}
	if f.IsList() { // numbers are packed
		return "repeated " + name
	}
	return name
}
