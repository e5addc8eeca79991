package schema

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

// convert is the remedy that several changes share.
const convert = "add a field of another name and convert the values"

func (d *diff) field(breaks bool, f protoreflect.FieldDescriptor, format string, args ...any) *Change {
	return d.add(breaks, "field %d (%s) %s", f.Number(), f.Name(), fmt.Sprintf(format, args...))
}

// compareMessage lists how a message's fields differ from those that are deployed.
func compareMessage(old, next protoreflect.MessageDescriptor) []Change {
	d := &diff{subject: string(old.FullName())}
	for i := range old.Fields().Len() {
		was := old.Fields().Get(i)
		switch is, named := next.Fields().ByNumber(was.Number()), next.Fields().ByName(was.Name()); {
		case IsRemoved(was) && is == nil:
		case IsRemoved(was) && !sameName(was, is.Name(), was.Number()):
			d.reuse(fmt.Sprint("field ", was.Number()), string(was.Name()), string(is.Name()))
		case IsRemoved(was):
			d.compareType(was, is)
			d.compareDeclared(was, is)
			d.compareOneof(was, is)
		case named != nil && named != is && is != nil:
			d.field(true, was, "moves to number %d", named.Number()).so("its stored values would be read as %s", is.Name()).advise("keep the numbers")
		case named != nil && named != is:
			d.field(true, was, "moves to number %d", named.Number()).so("it loses its stored values").
				advise("keep the number, or add a field of another name and convert the values")
		case is != nil:
			d.compareType(was, is)
			d.compareDeclared(was, is)
			d.compareName(was, is)
			d.compareOneof(was, is)
		default:
			d.field(false, was, "is removed").
				advise("its number stays reserved, handlers no longer see its stored values, and new commands that still have it are refused")
			d.last().unreserved = !next.ReservedRanges().Has(was.Number())
		}
	}
	for i := range next.Fields().Len() {
		is := next.Fields().Get(i)
		if old.ReservedRanges().Has(is.Number()) {
			d.field(true, is, "reuses a reserved number").which("stored data may hold with another meaning")
			d.last().reserved = [2]string{member(is.Number(), old), member(is.Number(), next)}
		}
		switch required := old.RequiredNumbers().Has(is.Number()); {
		case is.Cardinality() == protoreflect.Required && !required:
			d.field(true, is, "becomes required").so("stored messages without it cannot be read")
		case is.Cardinality() != protoreflect.Required && required:
			d.field(false, is, "is no longer required").advise("after a rollback, messages without it cannot be read")
		}
		deployed := func(n protoreflect.FieldNumber) bool {
			return old.Fields().ByNumber(n) != nil && IsRemoved(old.Fields().ByNumber(n)) == IsRemoved(old)
		}
		if !deployed(is.Number()) && fieldtype.Of(is).GetRequired() && !fieldtype.IsVariant(is) {
			d.field(false, is, "is new and required").so("commands and queries without it are refused")
		}
		if !deployed(is.Number()) && slices.ContainsFunc(oneofSiblings(is), deployed) {
			d.field(false, is, "is new in the oneof %s", is.ContainingOneof().Name()).
				advise("the deployed binary sees a state or table entry that holds it as having no choice")
		}
	}
	return d.changes
}

// sameName reports whether a removed field or enum value had the given name. See [freeName].
func sameName[N ~int32](removed protoreflect.Descriptor, name protoreflect.Name, number N) bool {
	return removed.Name() == name || string(removed.Name()) == fmt.Sprintf("%s_%d", name, number)
}

func (d *diff) reuse(number, was, is string) {
	d.add(true, "%s was %s in an earlier version", number, was).so("its stored values would be read as %s", is).advise("use a number that was never used")
}

func (d *diff) compareType(was, is protoreflect.FieldDescriptor) {
	switch from, to := fieldType(was), fieldType(is); {
	case encoding(was) != encoding(is):
		d.field(true, was, "changes from %s to %s", from, to).which("cannot read stored values").advise(convert)
	case was.IsList() && !is.IsList():
		d.field(true, was, "changes from %s to %s", from, to).which("keeps only one of the stored values").advise(convert)
	case fieldtype.Element(was).Kind() == protoreflect.BytesKind && fieldtype.Element(is).Kind() == protoreflect.StringKind:
		d.field(true, was, "changes from %s to %s", from, to).so("stored messages whose value is not UTF-8 cannot be read").advise(convert)
	case narrows(was, is):
		d.field(true, was, "changes from %s to %s", from, to).which("alters the stored values that do not fit").advise(convert)
	case from != to:
		d.field(false, was, "changes from %s to %s", from, to).
			advise("check that stored values keep their meaning, and that new ones fit the former type if you roll back")
	case (was.HasDefault() || is.HasDefault()) && !was.Default().Equal(is.Default()):
		d.field(true, was, "changes its default from %v to %v", was.Default(), is.Default()).so("stored messages without it change their value")
	}
}

func (d *diff) compareName(was, is protoreflect.FieldDescriptor) {
	switch other := was.ContainingMessage().Fields().ByName(is.Name()); {
	case is.Name() == was.Name() && is.JSONName() != was.JSONName():
		d.field(false, was, "changes its JSON name from %s to %s", was.JSONName(), is.JSONName()).
			advise("JSON clients, source routes and sink replies may use it")
	case is.Name() == was.Name():
	case other != nil && isCurrent(other):
		d.field(true, was, "is removed, and its stored values would be read as %s", is.Name()).advise("keep the numbers")
	default:
		d.field(false, was, "is renamed to %s", is.Name()).rename(was, is)
	}
}

// rename completes the change of a field or an enum's value whose number has a new name. A replacement within one deploy
// looks the same, so only a declared former name shows that the stored values keep their meaning.
func (c *Change) rename(was, is protoreflect.Descriptor) {
	c.which("gets its stored values").advise("JSON clients, source routes and sink receivers use the name")
	if !isRenamed(was, is) {
		c.undeclaredName = is
		c.advise("if it means the same, declare %q as its former name, and otherwise give it a new number; %s", was.Name(), c.advice)
	}
}

// isRenamed reports whether one of two fields or enum values declares the other's name as a former one.
func isRenamed(a, b protoreflect.Descriptor) bool {
	return fieldtype.WasNamed(a, b.Name()) || fieldtype.WasNamed(b, a.Name())
}

// compareOneof reports a change if a field starts or stops sharing a oneof with another field that exists in
// both binaries.
func (d *diff) compareOneof(was, is protoreflect.FieldDescriptor) {
	before, after := oneofSiblings(was), oneofSiblings(is)
	for _, n := range after {
		if other := was.ContainingMessage().Fields().ByNumber(n); other != nil && n < was.Number() && !slices.Contains(before, n) {
			d.field(true, was, "now shares the oneof %s with field %d (%s)", is.ContainingOneof().Name(), n, other.Name()).
				so("stored messages that have both lose one").advise("add fields of other names to the oneof instead")
			return
		}
	}
	for _, n := range before {
		if other := is.ContainingMessage().Fields().ByNumber(n); other != nil && n < was.Number() && !slices.Contains(after, n) {
			d.field(false, was, "no longer shares a oneof with field %d (%s)", n, other.Name()).
				advise("if a message has both, the deployed binary keeps only one")
			return
		}
	}
}

// oneofSiblings returns the numbers of all fields in a field's oneof, including its own.
func oneofSiblings(f protoreflect.FieldDescriptor) (numbers []protoreflect.FieldNumber) {
	for i := 0; f.ContainingOneof() != nil && i < f.ContainingOneof().Fields().Len(); i++ {
		numbers = append(numbers, f.ContainingOneof().Fields().Get(i).Number())
	}
	return numbers
}

// compareEnum lists how an enum's values differ from those that are deployed.
func compareEnum(old, next protoreflect.EnumDescriptor) []Change {
	d := &diff{subject: string(old.FullName())}
	for i := range old.Values().Len() {
		was := old.Values().Get(i)
		add := func(breaks bool, format string, args ...any) *Change {
			return d.add(breaks, "value %d (%s) %s", was.Number(), was.Name(), fmt.Sprintf(format, args...))
		}
		switch named, numbered := next.Values().ByName(was.Name()), next.Values().ByNumber(was.Number()); {
		case IsRemoved(was) && numbered != nil && !sameName(was, numbered.Name(), was.Number()) && (named == nil || named.Number() != was.Number()):
			d.reuse(fmt.Sprint("value ", was.Number()), string(was.Name()), string(numbered.Name()))
		case IsRemoved(was):
		case named != nil && named.Number() != was.Number():
			add(true, "moves to number %d", named.Number()).so("stored values change their meaning").advise("keep the numbers")
		case named != nil:
		case numbered != nil && isDeployed(old.Values().ByName(numbered.Name())) && old.Values().ByName(numbered.Name()).Number() != was.Number():
			add(true, "would be read as %s", numbered.Name()).advise("keep the numbers")
		case numbered != nil:
			add(false, "is renamed to %s", numbered.Name()).rename(was, numbered)
		default:
			add(false, "is removed").advise("stored data keeps the number, so handlers must still expect it")
			d.last().unreserved = !next.ReservedRanges().Has(was.Number())
		}
	}
	for i := range next.Values().Len() {
		switch is := next.Values().Get(i); {
		case old.ReservedRanges().Has(is.Number()):
			d.add(true, "value %d (%s) reuses a reserved number", is.Number(), is.Name()).which("stored data may hold with another meaning")
			d.last().reserved = [2]string{member(is.Number(), old), member(is.Number(), next)}
		case !isDeployed(old.Values().ByNumber(is.Number())) && !isDeployed(old.Values().ByName(is.Name())) && isDeployed(old.Values().Get(0)):
			d.add(false, "value %d (%s) is new", is.Number(), is.Name()).
				advise("during the deploy and after a rollback, the deployed handlers may get it as a bare number")
		}
	}
	return d.changes
}

func isDeployed(v protoreflect.EnumValueDescriptor) bool { return v != nil && isCurrent(v) }

// narrows reports whether a field's new integer type cannot hold all values of its former type. For a map, it
// looks at both the keys and the values.
func narrows(was, is protoreflect.FieldDescriptor) bool {
	if was.IsMap() {
		return narrows(was.MapKey(), is.MapKey()) || narrows(was.MapValue(), is.MapValue())
	}
	wasBits, wasSigned := integerRange(was.Kind())
	isBits, isSigned := integerRange(is.Kind())
	return isBits < wasBits || wasSigned && !isSigned
}

// integerRange returns the number of bits in the largest value of a type, and whether the type has negative
// values. It returns 0 and false for a type that is not stored as an integer.
func integerRange(kind protoreflect.Kind) (bits int, signed bool) {
	switch kind {
	case protoreflect.BoolKind:
		return 1, false
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind, protoreflect.EnumKind:
		return 31, true
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return 32, false
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return 63, true
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return 64, false
	default:
		return 0, false
	}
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

// encoding names a field's wire encoding. Protobuf lets a field change between types with the same encoding.
func encoding(f protoreflect.FieldDescriptor) string {
	if f.IsMap() {
		return encoding(f.MapKey()) + " to " + encoding(f.MapValue())
	}
	name := f.Kind().String()
	// A type that is not listed here is compatible only with itself.
	switch f.Kind() {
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
