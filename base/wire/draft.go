package wire

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Build returns the deterministic encoding of the message that fill sets. The size is that of fill's input. The function
// may only reset the message, set its fields and append to its lists, as protojson does.
func Build(t protoreflect.MessageType, size int, fill func(proto.Message) error) ([]byte, error) {
	var m proto.Message
	drafted := size >= Tiny && !isCompiled(t) && layoutOf(t.Descriptor()).fitsDraft(map[*layout]bool{})
	if drafted {
		m = newDraft(layoutOf(t.Descriptor()))
	} else {
		m = t.New().Interface()
	}
	if err := fill(m); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: !drafted, AllowPartial: true}.Marshal(m) // a draft's fields need no sorting
}

// maxDraftFields limits the fields of a draft, which takes memory for each of them even if it is not set.
const maxDraftFields = 24

// fitsDraft reports whether drafts can hold a message and those within it. They have no maps, extensions or required fields.
func (l *layout) fitsDraft(seen map[*layout]bool) bool {
	if l == nil || seen[l] {
		return true
	}
	seen[l] = true
	return l.desc.Syntax() == protoreflect.Proto3 && len(l.fields) <= maxDraftFields &&
		!slices.ContainsFunc(l.byRank, func(f *field) bool { return f.isMap || !f.message.fitsDraft(seen) })
}

// draft is a message that is being built. It takes half the time of dynamicpb, which keeps each message's fields in a map.
type draft struct{ message }

func newDraft(l *layout) *draft {
	return &draft{message{layout: l, values: make([]protoreflect.Value, len(l.fields))}}
}

func (m *draft) ProtoReflect() protoreflect.Message   { return m }
func (m *draft) Interface() protoreflect.ProtoMessage { return m }
func (m *draft) Reset()                               { clear(m.values) }

func (m *draft) Set(d protoreflect.FieldDescriptor, v protoreflect.Value) {
	f := &m.layout.fields[d.Index()]
	m.store(f, v, !f.isList && f.isZero(v))
}

func (m *draft) Mutable(d protoreflect.FieldDescriptor) protoreflect.Value {
	if !m.Has(d) {
		m.Set(d, m.NewField(d))
	}
	return m.Get(d)
}

func (m *draft) NewField(d protoreflect.FieldDescriptor) protoreflect.Value {
	f := &m.layout.fields[d.Index()]
	if f.isList {
		return protoreflect.ValueOfList(&draftList{field: f})
	}
	return f.newValue()
}

// Range visits the fields in the order of the deterministic encoding.
func (m *draft) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	for _, f := range m.layout.byRank {
		if v := m.values[f.index]; v.IsValid() && !visit(f.desc, v) {
			return
		}
	}
}

// newValue returns an empty value or element for a field of a draft.
func (f *field) newValue() protoreflect.Value {
	if f.message != nil {
		return protoreflect.ValueOfMessage(newDraft(f.message))
	}
	v, _ := f.decode(nil)
	return v
}

// isZero reports whether a value or an element is a scalar's zero. A negative zero is not.
func (f *field) isZero(v protoreflect.Value) bool {
	switch f.kind {
	case protoreflect.MessageKind:
		return false
	case protoreflect.StringKind:
		return v.String() == ""
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return math.Float64bits(v.Float()) == 0
	default:
		return v.Equal(f.newValue())
	}
}

// draftList is a list in a draft.
type draftList struct {
	list
	values []protoreflect.Value
}

func (l *draftList) Len() int                       { return len(l.values) }
func (*draftList) IsValid() bool                    { return true }
func (l *draftList) Get(i int) protoreflect.Value   { return l.values[i] }
func (l *draftList) Append(v protoreflect.Value)    { l.values = append(l.values, v) }
func (l *draftList) NewElement() protoreflect.Value { return l.field.newValue() }
