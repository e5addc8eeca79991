// Package fieldtype interprets the options of writ.schema.v1, with which an application declares decimals, UUIDs,
// dates, JSON, string enums, defaults and required fields. It reads values as the worker libraries do.
package fieldtype

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	schemav1 "writ/proto/writ/schema/v1"
)

// Type is the declaration of a field. Its Field is nil if nothing is declared.
type Type struct{ *schemav1.Field }

// Of returns the declaration of a field.
func Of(f protoreflect.FieldDescriptor) Type {
	declared, _ := proto.GetExtension(f.Options(), schemav1.E_Field).(*schemav1.Field)
	return Type{declared}
}

// IsEnum reports whether the field is a string with members.
func (t Type) IsEnum() bool { return len(t.GetMembers()) > 0 }

// IsDecimal reports whether the field is a decimal.
func (t Type) IsDecimal() bool { return t.GetType() == schemav1.Type_DECIMAL }

// IsText reports whether the field is a string that has a type or members.
func (t Type) IsText() bool {
	return t.IsEnum() || t.GetType() != schemav1.Type_PLAIN && t.GetType() != schemav1.Type_SAFE_INTEGER
}

// Noun names the type, as in "a date". It is empty for a field whose values are not restricted.
func (t Type) Noun() string {
	switch t.GetType() {
	case schemav1.Type_DECIMAL:
		return "a decimal"
	case schemav1.Type_UUID:
		return "a UUID"
	case schemav1.Type_DATE:
		return "a date"
	case schemav1.Type_SAFE_INTEGER:
		return "an integer below 2^53"
	case schemav1.Type_JSON:
		return "JSON"
	case schemav1.Type_PLAIN:
	}
	if t.IsEnum() {
		return "a string enum"
	}
	return ""
}

// Member returns the member that has or had a value, or nil.
func (t Type) Member(value string) *schemav1.Member {
	for _, m := range t.GetMembers() {
		if m.GetValue() == value || slices.Contains(m.GetFormerNames(), value) {
			return m
		}
	}
	return nil
}

// Values returns the current values of the members.
func (t Type) Values() (values []string) {
	for _, m := range t.GetMembers() {
		values = append(values, m.GetValue())
	}
	return values
}

// WasNamed reports whether a field or an enum's value declares a former name.
func WasNamed(d protoreflect.Descriptor, name protoreflect.Name) bool {
	if f, isField := d.(protoreflect.FieldDescriptor); isField {
		return slices.Contains(Of(f).GetFormerNames(), string(name))
	}
	return slices.Contains(OfValue(d).GetFormerNames(), string(name))
}

// OfValue returns the declaration of an enum's value, or nil.
func OfValue(d protoreflect.Descriptor) *schemav1.Value {
	declared, _ := proto.GetExtension(d.Options(), schemav1.E_Value).(*schemav1.Value)
	return declared
}

// TellsUnset reports whether a handler can tell that a field is not set.
func TellsUnset(f protoreflect.FieldDescriptor) bool {
	return f.HasPresence() && !Of(f).GetDefaultIfUnset()
}

// Element returns the descriptor of the values if f is a map, and otherwise f itself.
func Element(f protoreflect.FieldDescriptor) protoreflect.FieldDescriptor {
	if f.IsMap() {
		return f.MapValue()
	}
	return f
}

// IsVariant reports whether a field shares a oneof with others.
func IsVariant(f protoreflect.FieldDescriptor) bool {
	return f.ContainingOneof() != nil && f.ContainingOneof().Fields().Len() > 1
}

// Validate returns an error if a declaration in the messages, or in those within them, does not fit its field.
func Validate(messages ...protoreflect.MessageDescriptor) error {
	for _, f := range Declared(messages...) {
		if err := Of(f).validate(f); err != nil {
			return fmt.Errorf("the option (writ.schema.v1.field) of %s: %w", f.FullName(), err)
		}
	}
	return nil
}

func (t Type) validate(f protoreflect.FieldDescriptor) error {
	kind := Element(f).Kind()
	wide := []protoreflect.Kind{protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind}
	switch read, err := t.Read(t.GetDefault()); {
	case len(t.ProtoReflect().GetUnknown()) > 0 || schemav1.Type_name[int32(t.GetType())] == "":
		return errors.New("it uses a feature that this version lacks: upgrade the nodes")
	case t.IsEnum() && t.GetType() != schemav1.Type_PLAIN:
		return errors.New("give a type or members, not both")
	case t.IsText() && kind != protoreflect.StringKind:
		return fmt.Errorf("%s is stored as a string, not as %v", t.Noun(), kind)
	case t.GetType() == schemav1.Type_SAFE_INTEGER && !slices.Contains(wide, kind):
		return errors.New("SAFE_INTEGER needs a 64-bit integer")
	case t.IsJSON() && (t.GetDefault() != "" || t.GetDefaultIfUnset()):
		return errors.New("a JSON field has no default: apply one in the handler")
	case t.GetDefault() != "" && !t.IsText():
		return errors.New("only a string with a type or members can have a default")
	case err != nil:
		return fmt.Errorf("its default %w", err)
	case read != t.GetDefault():
		return fmt.Errorf("write its default as %q", read)
	case t.GetGiven() && (f.Cardinality() == protoreflect.Repeated || IsVariant(f)):
		return errors.New("a list, a map or a field of a oneof cannot have to be given")
	case t.GetDefaultIfUnset() && (!f.HasPresence() || IsVariant(f)):
		return errors.New("default_if_unset needs an optional field or a message, outside a oneof")
	case t.GetDefaultIfUnset() && holdsByDefault(f.Message(), f.ContainingMessage(), map[protoreflect.FullName]bool{}):
		return errors.New("a message cannot contain itself by default")
	}
	seen := map[string]bool{}
	for _, m := range t.GetMembers() {
		for _, value := range append([]string{m.GetValue()}, m.GetFormerNames()...) {
			if seen[value] {
				return fmt.Errorf("%q occurs twice among its members and their former names", value)
			}
			seen[value] = true
		}
	}
	return nil
}

// holdsByDefault reports whether an empty message, which may be nil, is or contains the wanted one.
func holdsByDefault(m, wanted protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if m == nil || seen[m.FullName()] {
		return false
	}
	seen[m.FullName()] = true
	return m.FullName() == wanted.FullName() || slices.ContainsFunc(fieldsOf(m), func(f field) bool {
		return f.GetDefaultIfUnset() && holdsByDefault(f.desc.Message(), wanted, seen)
	})
}

// Declared returns the fields that have a declaration, in the messages and in those within them.
func Declared(messages ...protoreflect.MessageDescriptor) (fields []protoreflect.FieldDescriptor) {
	seen := map[protoreflect.FullName]bool{}
	var visit func(protoreflect.MessageDescriptor)
	visit = func(m protoreflect.MessageDescriptor) {
		if m == nil || seen[m.FullName()] {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if Of(f).Field != nil {
				fields = append(fields, f)
			}
			visit(f.Message())
		}
	}
	for _, m := range messages {
		visit(m)
	}
	return fields
}

// field is a field that has a declaration, or whose message contains one.
type field struct {
	Type
	desc protoreflect.FieldDescriptor
	// rewrites is set if a value in the field can read differently than it is stored.
	rewrites bool
}

// analyzed holds what is derived from one version of a message.
type analyzed struct {
	message protoreflect.MessageDescriptor
	fields  []field
	// hasJSON and hasAny say what the message can contain.
	hasJSON, hasAny bool
	hash            uint32
}

// cachedVersions limits the versions of one message in the cache, because each deploy brings new descriptors.
const cachedVersions = 8

// cache maps a message's name to a []analyzed, the latest first.
var cache sync.Map //nolint:gochecknoglobals // descriptors have no place for derived data

// fieldsOf returns the fields that a walk must visit. For most messages there are none.
func fieldsOf(m protoreflect.MessageDescriptor) []field { return analyze(m).fields }

func analyze(m protoreflect.MessageDescriptor) analyzed {
	found, _ := cache.Load(m.FullName())
	versions, _ := found.([]analyzed)
	for _, v := range versions {
		if v.message == m {
			return v
		}
	}
	a := analyzed{message: m, hasJSON: FirstJSON(m) != "", hasAny: hasAny(m, map[protoreflect.FullName]bool{}), hash: hashOf(m)}
	rewrites := func(f protoreflect.FieldDescriptor) bool {
		return Of(f).IsText() && !Of(f).IsJSON() || Of(f).GetDefaultIfUnset()
	}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if within := Declared(f.Message()); len(within) > 0 || Of(f).Field != nil {
			a.fields = append(a.fields, field{Of(f), f, rewrites(f) || slices.ContainsFunc(within, rewrites)})
		}
	}
	cache.Store(m.FullName(), append([]analyzed{a}, versions[:min(len(versions), cachedVersions-1)]...))
	return a
}
