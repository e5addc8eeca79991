package fieldtype

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Rewrites reports whether [Normalize] can change a message of a type.
func Rewrites(d protoreflect.MessageDescriptor) bool {
	return slices.ContainsFunc(fieldsOf(d), func(f field) bool { return f.rewrites })
}

// Normalize gives a message the values that a handler sees: it fills in defaults, and replaces former names and
// unusual spellings. It leaves a value that does not fit its type. The message may be nil.
func Normalize(m proto.Message) {
	if m != nil {
		NormalizeExcept(m.ProtoReflect(), nil)
	}
}

// Normalized is like [Normalize], but changes a copy. It returns m itself if its type needs no changes.
func Normalized(m proto.Message) proto.Message {
	if m != nil && Rewrites(m.ProtoReflect().Descriptor()) {
		m = proto.Clone(m)
		Normalize(m)
	}
	return m
}

// NormalizeExcept is like [Normalize], but leaves the fields for which skip, if it is not nil, returns true.
func NormalizeExcept(m protoreflect.Message, skip func(protoreflect.FieldDescriptor) bool) {
	for _, f := range fieldsOf(m.Descriptor()) {
		if f.rewrites && m.IsValid() && (skip == nil || !skip(f.desc)) {
			f.normalize(m, skip)
		}
	}
}

func (f field) normalize(m protoreflect.Message, skip func(protoreflect.FieldDescriptor) bool) {
	read := func(v protoreflect.Value) protoreflect.Value {
		switch v := v.Interface().(type) {
		case protoreflect.Message:
			NormalizeExcept(v, skip)
		case string:
			text, _ := f.Read(v)
			return protoreflect.ValueOfString(text)
		}
		return v
	}
	switch d, set := f.desc, m.Has(f.desc); {
	case !set && (d.Cardinality() == protoreflect.Repeated || (d.HasPresence() && !f.GetDefaultIfUnset())):
	case !set && f.IsText():
		m.Set(d, protoreflect.ValueOfString(f.GetDefault()))
	default:
		f.replace(m, read)
	}
}

// replace passes each value of the field through a function, which must change a message in place.
func (f field) replace(m protoreflect.Message, with func(protoreflect.Value) protoreflect.Value) {
	switch d := f.desc; {
	case d.IsList():
		list := m.Mutable(d).List()
		for i := range list.Len() {
			list.Set(i, with(list.Get(i)))
		}
	case d.IsMap():
		entries := m.Mutable(d).Map()
		for key, v := range entries.Range {
			entries.Set(key, with(v))
		}
	case d.Message() != nil:
		with(m.Mutable(d))
	default:
		m.Set(d, with(m.Get(d)))
	}
}
