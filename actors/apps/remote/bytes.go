package remote

import (
	"fmt"
	"slices"
	"sync/atomic"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"
	"google.golang.org/protobuf/types/dynamicpb"
)

// BytesType returns a message type whose values stay encoded in memory. Marshaling and cloning a value is
// cheap, and unmarshaling only validates the bytes. Reflection works, but decodes the bytes at each call. The
// type is meant for entity states that a node only passes to and from workers, where dynamicpb would be
// expensive.
func BytesType(of protoreflect.MessageDescriptor) protoreflect.MessageType { return bytesType{of} }

type bytesType struct {
	desc protoreflect.MessageDescriptor
}

func (t bytesType) New() protoreflect.Message                  { return &encoded{desc: t.desc} }
func (t bytesType) Zero() protoreflect.Message                 { return dynamicpb.NewMessageType(t.desc).Zero() }
func (t bytesType) Descriptor() protoreflect.MessageDescriptor { return t.desc }

// encoded is a message of a [BytesType].
type encoded struct {
	desc protoreflect.MessageDescriptor
	data []byte // immutable, and shared with clones
	// revision is a number that identifies the current content of an entity's state. Clones share the revision, and
	// a change assigns a new one. A [chain] uses it to check that a result that a worker computed in advance
	// is based on the entity's current state. It is 0 for the initial state.
	revision uint64
	// The field "changed" holds the decoded message once it has been modified through reflection. The field
	// "data" is then no longer used.
	changed *dynamicpb.Message
}

// revisions holds the latest revision.
var revisions atomic.Uint64 //nolint:gochecknoglobals // revisions must be unique in the process

// HandledByWorker implements model.RemoteState.
func (*encoded) HandledByWorker() {}

func (m *encoded) Reset()                                     { *m = encoded{desc: m.desc} }
func (m *encoded) ProtoReflect() protoreflect.Message         { return m }
func (m *encoded) Interface() protoreflect.ProtoMessage       { return m }
func (m *encoded) Descriptor() protoreflect.MessageDescriptor { return m.desc }
func (m *encoded) Type() protoreflect.MessageType             { return bytesType{m.desc} }
func (m *encoded) New() protoreflect.Message                  { return &encoded{desc: m.desc} }
func (m *encoded) IsValid() bool                              { return m != nil }
func (m *encoded) GetUnknown() protoreflect.RawFields         { return m.decode(m.data).GetUnknown() }
func (m *encoded) SetUnknown(raw protoreflect.RawFields)      { m.mutable().SetUnknown(raw) }
func (m *encoded) Has(f protoreflect.FieldDescriptor) bool    { return m.only(f).Has(f) }
func (m *encoded) Clear(f protoreflect.FieldDescriptor)       { m.mutable().Clear(f) }

func (m *encoded) Get(f protoreflect.FieldDescriptor) protoreflect.Value { return m.only(f).Get(f) }

func (m *encoded) Set(f protoreflect.FieldDescriptor, v protoreflect.Value) { m.mutable().Set(f, v) }

func (m *encoded) Mutable(f protoreflect.FieldDescriptor) protoreflect.Value {
	return m.mutable().Mutable(f)
}

func (m *encoded) NewField(f protoreflect.FieldDescriptor) protoreflect.Value {
	return dynamicpb.NewMessage(m.desc).NewField(f)
}

func (m *encoded) WhichOneof(o protoreflect.OneofDescriptor) protoreflect.FieldDescriptor {
	return m.decode(m.data).WhichOneof(o)
}

func (m *encoded) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	m.decode(m.data).Range(visit)
}

func (m *encoded) decode(data []byte) *dynamicpb.Message {
	if m.changed != nil {
		return m.changed
	}
	decoded := dynamicpb.NewMessage(m.desc)
	_ = proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(data, decoded) // the data has been validated
	return decoded
}

// only returns a message in which just the field f is decoded, so that computing an index value does not
// decode the whole state.
func (m *encoded) only(f protoreflect.FieldDescriptor) *dynamicpb.Message {
	if f.ContainingOneof() != nil { // another field may replace it
		return m.decode(m.data)
	}
	var kept []byte
	for rest := m.data; len(rest) > 0; {
		number, _, n := protowire.ConsumeField(rest)
		if number == f.Number() {
			kept = append(kept, rest[:n]...)
		}
		rest = rest[n:]
	}
	return m.decode(kept)
}

func (m *encoded) mutable() *dynamicpb.Message {
	m.changed, m.data, m.revision = m.decode(m.data), nil, revisions.Add(1)
	return m.changed
}

func (m *encoded) ProtoMethods() *protoiface.Methods {
	if m.changed != nil {
		return nil
	}
	return &encodedMethods
}

var encodedMethods = protoiface.Methods{ //nolint:gochecknoglobals // a constant table
	Flags: protoiface.SupportMarshalDeterministic,
	Size: func(in protoiface.SizeInput) protoiface.SizeOutput {
		return protoiface.SizeOutput{Size: len(in.Message.(*encoded).data)}
	},
	Marshal: func(in protoiface.MarshalInput) (protoiface.MarshalOutput, error) {
		return protoiface.MarshalOutput{Buf: append(in.Buf, in.Message.(*encoded).data...)}, nil
	},
	Unmarshal: func(in protoiface.UnmarshalInput) (protoiface.UnmarshalOutput, error) {
		m := in.Message.(*encoded)
		err := validate(m.desc, in.Buf, maxDepth)
		if err == nil {
			m.data, m.revision = slices.Concat(m.data, in.Buf), revisions.Add(1)
		}
		return protoiface.UnmarshalOutput{Flags: protoiface.UnmarshalInitialized}, err
	},
	Merge: func(in protoiface.MergeInput) protoiface.MergeOutput {
		to := in.Destination.(*encoded)
		from, ok := in.Source.(*encoded)
		if !ok || from.changed != nil || len(to.data) > 0 {
			return protoiface.MergeOutput{} // merge by reflection
		}
		to.data, to.revision = from.data, from.revision
		return protoiface.MergeOutput{Flags: protoiface.MergeComplete}
	},
	CheckInitialized: func(protoiface.CheckInitializedInput) (protoiface.CheckInitializedOutput, error) {
		return protoiface.CheckInitializedOutput{}, nil
	},
}

// maxDepth limits the nesting of messages.
const maxDepth = 1000

// validate returns an error unless data can be decoded as a message of the given type. Unlike a protobuf
// decoder, it also refuses a known field that is encoded with the wrong wire type.
func validate(of protoreflect.MessageDescriptor, data []byte, depth int) error {
	if depth == 0 {
		return fmt.Errorf("its messages are nested too deeply: the limit is %d levels", maxDepth)
	}
	fields := of.Fields()
	for len(data) > 0 {
		number, wire, n := protowire.ConsumeTag(data)
		if n < 0 || number > protowire.MaxValidNumber {
			return fmt.Errorf("a field of %s has a malformed tag", of.FullName())
		}
		size := protowire.ConsumeFieldValue(number, wire, data[n:])
		if size < 0 {
			return fmt.Errorf("field %d of %s is malformed", number, of.FullName())
		}
		if f := fields.ByNumber(number); f != nil {
			if err := validateField(f, wire, data[n:n+size], depth); err != nil {
				return err
			}
		}
		data = data[n+size:]
	}
	return nil
}

func validateField(f protoreflect.FieldDescriptor, wire protowire.Type, value []byte, depth int) error {
	kind := f.Kind()
	own := wireType(kind)
	if wire != own && (wire != protowire.BytesType || !f.IsList()) || kind == protoreflect.GroupKind {
		return fmt.Errorf("field %s has the wrong wire type", f.FullName())
	}
	if wire != protowire.BytesType {
		return nil
	}
	content, _ := protowire.ConsumeBytes(value)
	switch {
	case kind == protoreflect.MessageKind:
		return validate(f.Message(), content, depth-1)
	case kind == protoreflect.StringKind && !utf8.Valid(content):
		return fmt.Errorf("field %s is not UTF-8", f.FullName())
	}
	for own != protowire.BytesType && len(content) > 0 { // a packed list
		n := protowire.ConsumeFieldValue(f.Number(), own, content)
		if n < 0 {
			return fmt.Errorf("field %s is malformed", f.FullName())
		}
		content = content[n:]
	}
	return nil
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	default:
		return protowire.VarintType
	}
}

// bytesOf returns the encoding of a message. The caller must not modify it.
func bytesOf(m proto.Message) ([]byte, error) {
	if e, ok := m.(*encoded); ok && e.changed == nil {
		return e.data, nil
	}
	return proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(m)
}
