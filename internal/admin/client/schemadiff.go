package client

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// schemaDiff collects the changes of one message or enum.
type schemaDiff struct {
	subject protoreflect.FullName
	changes []SchemaChange
}

func (d *schemaDiff) add(breaks bool, format string, args ...any) {
	d.changes = append(d.changes, SchemaChange{Breaks: breaks, Subject: string(d.subject), Text: fmt.Sprintf(format, args...)})
}

func (d *schemaDiff) field(breaks bool, f protoreflect.FieldDescriptor, format string, args ...any) {
	d.add(breaks, "field %d (%s) %s", f.Number(), f.Name(), fmt.Sprintf(format, args...))
}

// compareMessage lists how a message's fields differ from those that are deployed.
func compareMessage(old, next protoreflect.MessageDescriptor) []SchemaChange {
	d := &schemaDiff{subject: old.FullName()}
	for i := range old.Fields().Len() {
		was := old.Fields().Get(i)
		switch is := next.Fields().ByNumber(was.Number()); {
		case is != nil:
			d.compareType(was, is)
			d.compareName(was, is)
			d.compareOneof(was, is)
		case next.ReservedRanges().Has(was.Number()):
			d.field(false, was, "is removed; stored timers and events lose its value, and clients that still send it are refused")
		default:
			d.field(true, was, `is removed but not reserved, so timers and events that hold it stop; add "reserved %d;"`, was.Number())
		}
	}
	for i := range next.Fields().Len() {
		is := next.Fields().Get(i)
		if old.ReservedRanges().Has(is.Number()) {
			d.field(true, is, "reuses a reserved number, which stored data may hold with another meaning")
		}
		if is.Cardinality() == protoreflect.Required && !old.RequiredNumbers().Has(is.Number()) {
			d.field(true, is, "becomes required, so stored messages without it cannot be read")
		}
	}
	for i := range old.ReservedRanges().Len() {
		if n, found := firstUnreserved(old.ReservedRanges().Get(i), next); found {
			d.add(true, `number %d is no longer reserved, so timers and events that still hold it stop; keep "reserved %[1]d;"`, n)
		}
	}
	return d.changes
}

// firstUnreserved finds a number of a range that a message neither reserves nor uses.
func firstUnreserved(numbers [2]protoreflect.FieldNumber, m protoreflect.MessageDescriptor) (protoreflect.FieldNumber, bool) {
	for n := numbers[0]; n < numbers[1]; n++ {
		if m.Fields().ByNumber(n) == nil && !m.ReservedRanges().Has(n) {
			return n, true
		}
		for i := range m.ReservedRanges().Len() { // a range may have half a billion numbers
			if r := m.ReservedRanges().Get(i); r[0] <= n && n < r[1] {
				n = r[1] - 1
			}
		}
	}
	return 0, false
}

func (d *schemaDiff) compareType(was, is protoreflect.FieldDescriptor) {
	switch from, to := fieldType(was), fieldType(is); {
	case encoding(was) != encoding(is):
		d.field(true, was, "changes from %s to %s, which cannot read stored values; use a new field number", from, to)
	case was.IsList() && !is.IsList():
		d.field(true, was, "changes from %s to %s, which keeps only one of the stored values; use a new field number", from, to)
	case element(was).Kind() == protoreflect.BytesKind && element(is).Kind() == protoreflect.StringKind:
		d.field(true, was, "changes from %s to %s, so stored messages whose value is not UTF-8 cannot be read; use a new field number", from, to)
	case from != to:
		d.field(false, was, "changes from %s to %s; check that stored values keep their meaning", from, to)
	case !was.HasPresence() && is.HasPresence():
		d.field(false, was, "now tells zero from unset; a stored zero reads as unset")
	case was.HasPresence() && !is.HasPresence():
		d.field(false, was, "no longer tells zero from unset")
	case (was.HasDefault() || is.HasDefault()) && !was.Default().Equal(is.Default()):
		d.field(true, was, "changes its default from %v to %v, and so the value of stored messages without it", was.Default(), is.Default())
	}
}

func (d *schemaDiff) compareName(was, is protoreflect.FieldDescriptor) {
	switch moved := is.ContainingMessage().Fields().ByName(was.Name()); {
	case is.Name() == was.Name() && is.JSONName() != was.JSONName():
		d.field(false, was, "changes its JSON name from %s to %s; JSON clients, source routes and sink replies may use it", was.JSONName(), is.JSONName())
	case is.Name() == was.Name():
	case moved != nil && was.ContainingMessage().Fields().ByName(is.Name()) != nil:
		d.field(true, was, "moves to number %d, so its stored values would be read as %s; keep the numbers", moved.Number(), is.Name())
	default:
		d.field(false, was, "is renamed to %s; JSON clients, source routes and sink receivers use the name", is.Name())
	}
}

// compareOneof looks at the fields that exclude this one before and after.
func (d *schemaDiff) compareOneof(was, is protoreflect.FieldDescriptor) {
	before, after := oneofSiblings(was), oneofSiblings(is)
	for _, n := range after {
		if other := was.ContainingMessage().Fields().ByNumber(n); other != nil && n < was.Number() && !slices.Contains(before, n) {
			d.field(true, was, "now shares the oneof %s with field %d (%s), so stored messages that have both lose one; use new field numbers", is.ContainingOneof().Name(), n, other.Name())
			return
		}
	}
	for _, n := range before {
		if other := is.ContainingMessage().Fields().ByNumber(n); other != nil && n < was.Number() && !slices.Contains(after, n) {
			d.field(false, was, "no longer shares a oneof with field %d (%s); if a message has both, the deployed binary keeps only one", n, other.Name())
			return
		}
	}
}

// oneofSiblings are the numbers of all fields in the oneof of a field.
func oneofSiblings(f protoreflect.FieldDescriptor) (numbers []protoreflect.FieldNumber) {
	for i := 0; f.ContainingOneof() != nil && i < f.ContainingOneof().Fields().Len(); i++ {
		numbers = append(numbers, f.ContainingOneof().Fields().Get(i).Number())
	}
	return numbers
}

// compareEnum lists how an enum's values differ from those that are deployed.
func compareEnum(old, next protoreflect.EnumDescriptor) []SchemaChange {
	d := &schemaDiff{subject: old.FullName()}
	for i := range old.Values().Len() {
		was := old.Values().Get(i)
		add := func(breaks bool, format string, args ...any) {
			d.add(breaks, "value %d (%s) %s", was.Number(), was.Name(), fmt.Sprintf(format, args...))
		}
		switch named, numbered := next.Values().ByName(was.Name()), next.Values().ByNumber(was.Number()); {
		case named != nil && named.Number() != was.Number():
			add(true, "moves to number %d, so stored values change their meaning; keep the numbers", named.Number())
		case named != nil:
		case numbered != nil && old.Values().ByName(numbered.Name()) != nil && old.Values().ByName(numbered.Name()).Number() != was.Number():
			add(true, "would be read as %s; keep the numbers", numbered.Name())
		case numbered != nil:
			add(false, "is renamed to %s; JSON clients, source routes and sink receivers use the name", numbered.Name())
		case next.ReservedRanges().Has(was.Number()):
			add(false, "is removed; stored data keeps the number, so handlers must still expect it")
		default:
			add(true, `is removed but not reserved, while stored data keeps the number; add "reserved %d;"`, was.Number())
		}
	}
	for i := range next.Values().Len() {
		if is := next.Values().Get(i); old.ReservedRanges().Has(is.Number()) {
			d.add(true, "value %d (%s) reuses a reserved number, which stored data may hold with another meaning", is.Number(), is.Name())
		}
	}
	return d.changes
}

// element is the field that describes the values of a field.
func element(f protoreflect.FieldDescriptor) protoreflect.FieldDescriptor {
	if f.IsMap() {
		return f.MapValue()
	}
	return f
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
