package wire

import (
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"
	"google.golang.org/protobuf/types/dynamicpb"
)

// root is a [View].
type root struct {
	message
	data []byte
	// declared is set if the type declares all the fields and enum values in the data.
	declared bool
}

func (m *root) ProtoReflect() protoreflect.Message   { return m }
func (m *root) Interface() protoreflect.ProtoMessage { return m }

// message is a message in a [View]. It is immutable, and safe for concurrent use. Its clones are of dynamicpb.
type message struct {
	layout *layout
	// values holds the fields by index, and an invalid value for each that is not set. It is nil in the stand-in for a
	// message that is not set.
	values  []protoreflect.Value
	unknown []byte
}

// parse decodes a message, except for the elements of its lists and the values of its maps. The data must be viewable.
func (m *message) parse(l *layout, data []byte) {
	m.layout, m.values = l, make([]protoreflect.Value, len(l.fields))
	for at := 0; at < len(data); {
		r := recordAt(data, at)
		switch f := l.field(r.number); {
		case f == nil:
			m.unknown = append(m.unknown, data[at:r.end]...)
		case f.isList:
			m.addElements(f, data, r)
		case f.isMap:
			m.addEntry(f, data[r.content:r.end])
		default:
			v, zero := f.decode(data[r.content:r.end])
			m.store(f, v, zero)
		}
		at = r.end
	}
}

func (m *message) store(f *field, v protoreflect.Value, zero bool) {
	for _, rival := range f.rivals {
		m.values[rival] = protoreflect.Value{}
	}
	if zero && !f.presence {
		v = protoreflect.Value{}
	}
	m.values[f.index] = v
}

// decode returns one value, given the content of its record. It also reports whether that is a scalar's zero.
func (f *field) decode(content []byte) (v protoreflect.Value, zero bool) {
	var n uint64
	switch f.wire {
	case protowire.VarintType:
		n, _ = protowire.ConsumeVarint(content)
	case protowire.Fixed32Type:
		low, _ := protowire.ConsumeFixed32(content)
		n = uint64(low)
	case protowire.Fixed64Type:
		n, _ = protowire.ConsumeFixed64(content)
	default:
	}
	switch f.kind {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(n != 0), n == 0
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n)), uint32(n) == 0
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind:
		return protoreflect.ValueOfInt32(int32(n)), uint32(n) == 0
	case protoreflect.Sint32Kind:
		return protoreflect.ValueOfInt32(int32(protowire.DecodeZigZag(n & math.MaxUint32))), uint32(n) == 0
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOfUint32(uint32(n)), uint32(n) == 0
	case protoreflect.Int64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOfInt64(int64(n)), n == 0
	case protoreflect.Sint64Kind:
		return protoreflect.ValueOfInt64(protowire.DecodeZigZag(n)), n == 0
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(n), n == 0
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(math.Float32frombits(uint32(n))), n == 0
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(math.Float64frombits(n)), n == 0
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(string(content)), len(content) == 0
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(content), len(content) == 0
	case protoreflect.MessageKind, protoreflect.GroupKind:
	}
	m := new(message)
	m.parse(f.message, content)
	return protoreflect.ValueOfMessage(m), false
}

func (m *message) ProtoReflect() protoreflect.Message         { return m }
func (m *message) Interface() protoreflect.ProtoMessage       { return m }
func (m *message) Descriptor() protoreflect.MessageDescriptor { return m.layout.desc }
func (m *message) Type() protoreflect.MessageType             { return dynamicpb.NewMessageType(m.layout.desc) }

func (m *message) New() protoreflect.Message          { return dynamicpb.NewMessage(m.layout.desc) }
func (m *message) IsValid() bool                      { return m.values != nil }
func (m *message) GetUnknown() protoreflect.RawFields { return m.unknown }
func (*message) ProtoMethods() *protoiface.Methods    { return &methods }

func (m *message) Has(d protoreflect.FieldDescriptor) bool {
	return m.values != nil && m.values[d.Index()].IsValid()
}

func (m *message) Get(d protoreflect.FieldDescriptor) protoreflect.Value {
	switch f := &m.layout.fields[d.Index()]; {
	case m.values != nil && m.values[f.index].IsValid():
		return m.values[f.index]
	case f.isList:
		return protoreflect.ValueOfList(&list{field: f})
	case f.isMap:
		return protoreflect.ValueOfMap(&entries{field: f})
	case f.message != nil:
		return protoreflect.ValueOfMessage(&message{layout: f.message})
	}
	return d.Default()
}

func (m *message) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	for i, v := range m.values {
		if v.IsValid() && !visit(m.layout.fields[i].desc, v) {
			return
		}
	}
}

func (m *message) WhichOneof(oneof protoreflect.OneofDescriptor) protoreflect.FieldDescriptor {
	for i := range oneof.Fields().Len() {
		if d := oneof.Fields().Get(i); m.Has(d) {
			return d
		}
	}
	return nil
}

func (m *message) NewField(d protoreflect.FieldDescriptor) protoreflect.Value {
	return m.New().NewField(d)
}

const readOnly = "a view of an encoded message cannot be modified: clone it first"

func (*message) Clear(protoreflect.FieldDescriptor)                      { panic(readOnly) }
func (*message) Set(protoreflect.FieldDescriptor, protoreflect.Value)    { panic(readOnly) }
func (*message) Mutable(protoreflect.FieldDescriptor) protoreflect.Value { panic(readOnly) }
func (*message) SetUnknown(protoreflect.RawFields)                       { panic(readOnly) }
