package fieldtype

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"
)

// rewrite is a change to the declared fields of a message, at any depth.
type rewrite struct {
	// covers selects the fields that can change, or that hold a message that can.
	covers func(field) bool
	// text replaces each string. It may be nil.
	text func(field, string) string
	// single replaces the value of a field that is no list or map. An invalid value stands for none. It may be nil.
	single func(protoreflect.Message, field, protoreflect.Value) protoreflect.Value
}

// apply returns a read-only view of the changed message. A changed copy could need far more memory than the original.
func (r *rewrite) apply(m proto.Message) proto.Message {
	return r.view(m.ProtoReflect(), fieldsOf(m.ProtoReflect().Descriptor())).Interface()
}

func (r *rewrite) view(m protoreflect.Message, fields []field) protoreflect.Message {
	if len(fields) == 0 || !m.IsValid() {
		return m
	}
	return &rewritten{m, fields, r}
}

type rewritten struct {
	protoreflect.Message
	fields []field
	rule   *rewrite
}

func (m *rewritten) ProtoReflect() protoreflect.Message   { return m }
func (m *rewritten) Interface() protoreflect.ProtoMessage { return m }
func (*rewritten) ProtoMethods() *protoiface.Methods      { return nil }

// covered returns the declaration of a field if the rule covers it, and otherwise nil.
func (m *rewritten) covered(d protoreflect.FieldDescriptor) *field {
	for i := range m.fields {
		if f := &m.fields[i]; f.desc == d && m.rule.covers(*f) {
			return f
		}
	}
	return nil
}

// own returns the value of a covered field without the changes to its elements, or an invalid one if it has none.
func (m *rewritten) own(f *field) (v protoreflect.Value) {
	d := f.desc
	if m.Message.Has(d) {
		v = m.Message.Get(d)
	}
	if d.Cardinality() == protoreflect.Repeated {
		return v
	}
	isString := d.Kind() == protoreflect.StringKind
	if isString && v.IsValid() && m.rule.text != nil {
		v = protoreflect.ValueOfString(m.rule.text(*f, v.String()))
	}
	if m.rule.single != nil {
		v = m.rule.single(m.Message, *f, v)
	}
	if isString && v.IsValid() && v.String() == "" && !d.HasPresence() {
		return protoreflect.Value{}
	}
	return v
}

// value is like own, with the changes to the elements.
func (m *rewritten) value(f *field) protoreflect.Value {
	v, rule := m.own(f), m.rule
	switch element := Element(f.desc); {
	case !v.IsValid():
	case element.Message() != nil:
		within := fieldsOf(element.Message())
		return Wrap(f.desc, v, func(inner protoreflect.Message) protoreflect.Message { return rule.view(inner, within) })
	case f.desc.Cardinality() == protoreflect.Repeated && element.Kind() == protoreflect.StringKind && rule.text != nil:
		return mapped(f.desc, v, func(v protoreflect.Value) protoreflect.Value {
			return protoreflect.ValueOfString(rule.text(*f, v.String()))
		})
	}
	return v
}

func (m *rewritten) Has(d protoreflect.FieldDescriptor) bool {
	if f := m.covered(d); f != nil {
		return m.own(f).IsValid()
	}
	return m.Message.Has(d)
}

func (m *rewritten) Get(d protoreflect.FieldDescriptor) protoreflect.Value {
	if f := m.covered(d); f != nil {
		if v := m.value(f); v.IsValid() {
			return v
		}
		if m.Message.Has(d) {
			return m.Type().Zero().Get(d)
		}
	}
	return m.Message.Get(d)
}

func (m *rewritten) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	for i := range m.fields {
		if f := &m.fields[i]; m.rule.covers(*f) {
			if v := m.value(f); v.IsValid() && !visit(f.desc, v) {
				return
			}
		}
	}
	m.Message.Range(func(d protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		return m.covered(d) != nil || visit(d, v)
	})
}
