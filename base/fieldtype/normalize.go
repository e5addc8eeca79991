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
		normalize(m.ProtoReflect())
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

// NormalizedView is like [Normalized], but returns a read-only view, which does not have m's Go type. It leaves the
// fields for which skip, if it is not nil, returns true.
func NormalizedView(m proto.Message, skip func(protoreflect.FieldDescriptor) bool) proto.Message {
	if !Rewrites(m.ProtoReflect().Descriptor()) {
		return m
	}
	return (&rewrite{
		covers: func(f field) bool { return f.rewrites && (skip == nil || !skip(f.desc)) },
		text:   field.normalText,
		single: func(m protoreflect.Message, f field, v protoreflect.Value) protoreflect.Value {
			if v.IsValid() || !f.hasDefault() {
				return v
			}
			return f.defaultIn(m)
		},
	}).apply(m)
}

func normalize(m protoreflect.Message) {
	for _, f := range fieldsOf(m.Descriptor()) {
		if !f.rewrites || !m.IsValid() {
			continue
		}
		if !m.Has(f.desc) {
			if !f.hasDefault() {
				continue
			}
			m.Set(f.desc, f.defaultIn(m))
			if f.desc.Message() == nil {
				continue
			}
		}
		f.replace(m, func(v protoreflect.Value) protoreflect.Value {
			switch v := v.Interface().(type) {
			case protoreflect.Message:
				normalize(v)
			case string:
				return protoreflect.ValueOfString(f.normalText(v))
			}
			return v
		})
	}
}

func (f field) normalText(text string) string {
	text, _ = f.Read(text)
	return text
}

// hasDefault reports whether a handler sees a value in the field although it is not set.
func (f field) hasDefault() bool {
	return f.desc.Cardinality() != protoreflect.Repeated && (!f.desc.HasPresence() || f.GetDefaultIfUnset())
}

// defaultIn returns that value for a field of m.
func (f field) defaultIn(m protoreflect.Message) protoreflect.Value {
	if f.IsText() {
		return protoreflect.ValueOfString(f.GetDefault())
	}
	return m.NewField(f.desc)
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
