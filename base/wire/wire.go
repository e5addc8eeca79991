// Package wire reads protobuf messages without expanding them, and estimates the memory that they need.
//
// A node has no Go types for a worker's messages, and dynamicpb needs about 600 bytes for each element of a list,
// which may have been encoded in five. A view keeps lists and maps encoded, and decodes an element whenever it is read.
package wire

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/runtime/protoimpl"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
)

// Tiny is the size below which a message is not worth measuring.
const Tiny = 1 << 10

// View returns a read-only message that reads like the decoded data. It returns nil if the data is invalid, or needs
// a rule that only a full decoder has, such as merging the parts of a message. The data must not change afterwards.
func View(of protoreflect.MessageDescriptor, data []byte) proto.Message {
	l := layoutOf(of)
	s := l.measure(data)
	if !s.viewable() {
		return nil
	}
	m := &root{data: data, declared: !s.unknown}
	m.parse(l, data)
	return m
}

// Read returns a [View] if it can, and otherwise decodes the data with dynamicpb. The result must not be modified.
func Read(of protoreflect.MessageDescriptor, data []byte) (proto.Message, error) {
	if m := View(of, data); m != nil {
		return m, nil
	}
	return Expand(of, data)
}

// Expand decodes a message with dynamicpb, so that it can be modified.
func Expand(of protoreflect.MessageDescriptor, data []byte) (m proto.Message, err error) {
	defer func() {
		if recover() != nil { // protobuf panics if a map's entry repeats its key with another wire type
			err = fmt.Errorf("a field of %s is malformed", of.FullName())
		}
	}()
	m = dynamicpb.NewMessage(of)
	return m, proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(data, m)
}

// Unpack calls [Read] for the message in an Any.
func Unpack(types protoregistry.MessageTypeResolver, packed *anypb.Any) (proto.Message, error) {
	t, err := types.FindMessageByURL(packed.GetTypeUrl())
	if err != nil {
		return nil, err
	}
	return Read(t.Descriptor(), packed.GetValue())
}

// Decode decodes a message into its Go type if it has one, and otherwise calls [Read].
func Decode(t protoreflect.MessageType, data []byte) (proto.Message, error) {
	if !isCompiled(t) {
		return Read(t.Descriptor(), data)
	}
	m := t.New().Interface()
	return m, proto.Unmarshal(data, m)
}

// DecodeStored is like [Decode], for a message from which removed fields may have to be dropped. The result can be
// modified if it has anything that its type does not declare.
func DecodeStored(t protoreflect.MessageType, data []byte) (proto.Message, error) {
	if isCompiled(t) {
		return Decode(t, data)
	}
	if m := View(t.Descriptor(), data); IsDeclared(m) {
		return m, nil
	}
	return Expand(t.Descriptor(), data)
}

func isCompiled(t protoreflect.MessageType) bool {
	_, compiled := t.(*protoimpl.MessageInfo)
	return compiled
}

// IsView reports whether a message is a [View].
func IsView(m proto.Message) bool {
	_, is := m.(*root)
	return is
}

// IsDeclared reports whether a message is a [View] that has only the fields and enum values that its type declares.
func IsDeclared(m proto.Message) bool {
	view, is := m.(*root)
	return is && view.declared
}

// Memory estimates the bytes that [Decode] needs. It takes one pass over the data, unless that is [Tiny].
func Memory(t protoreflect.MessageType, data []byte) int64 { return memory(t, data, false) }

// StoredMemory is like [Memory] for [DecodeStored].
func StoredMemory(t protoreflect.MessageType, data []byte) int64 { return memory(t, data, true) }

func memory(t protoreflect.MessageType, data []byte, stored bool) int64 {
	if len(data) < Tiny {
		return int64(len(data))
	}
	switch s := Measure(t.Descriptor(), data); {
	case isCompiled(t):
		return s.compiled()
	case stored && s.unknown:
		return s.Expanded()
	default:
		return s.read()
	}
}
