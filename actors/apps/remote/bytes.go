package remote

import (
	"bytes"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"
	"google.golang.org/protobuf/types/dynamicpb"

	"writ/base/wire"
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
	changed protoreflect.Message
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

// decode returns a read-only message for all or a part of m's data.
func (m *encoded) decode(data []byte) protoreflect.Message {
	if m.changed != nil {
		return m.changed
	}
	decoded, _ := wire.Read(m.desc, data) // the data has been validated
	return decoded.ProtoReflect()
}

// only returns a message in which just the field f is decoded, so that computing an index value does not
// decode the whole state.
func (m *encoded) only(f protoreflect.FieldDescriptor) protoreflect.Message {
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

func (m *encoded) mutable() protoreflect.Message {
	if m.changed == nil {
		expanded, _ := wire.Expand(m.desc, m.data) // the data has been validated
		m.changed, m.data = expanded.ProtoReflect(), nil
	}
	m.revision = revisions.Add(1)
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
		err := wire.Measure(m.desc, in.Buf).Err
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

// validate checks the encoding of a message. Most commands change little of a long list, so it skips the fields with
// which the data begins and ends like known, a valid message of the same type.
func validate(of protoreflect.MessageDescriptor, data, known []byte) error {
	changed := data
	for len(known) > 0 {
		_, _, n := protowire.ConsumeField(known)
		if !bytes.HasPrefix(changed, known[:n]) {
			break
		}
		changed, known = changed[n:], known[n:]
	}
	suffix := 0
	for suffix < min(len(changed), len(known)) && changed[len(changed)-1-suffix] == known[len(known)-1-suffix] {
		suffix++
	}
	for len(known) > suffix {
		_, _, n := protowire.ConsumeField(known)
		known = known[n:]
	}
	if wire.Measure(of, changed[:len(changed)-len(known)]).Err == nil {
		return nil
	}
	return wire.Measure(of, data).Err // what looks like known's last fields may be the content of another one
}

// bytesOf returns the encoding of a message. The caller must not modify it.
func bytesOf(m proto.Message) ([]byte, error) {
	if e, ok := m.(*encoded); ok && e.changed == nil {
		return e.data, nil
	}
	return proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(m)
}
