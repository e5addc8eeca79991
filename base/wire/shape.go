package wire

import (
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxDepth limits the nesting of messages.
const maxDepth = 1000

// Shape counts the parts of an encoded message, at any depth.
type Shape struct {
	bytes, messages int64
	// fields counts the declared fields of each message, whether or not they are set.
	fields int64
	// elements and entries count those of lists and of maps.
	elements, entries int64
	// irregular is set if the data is valid, but a view cannot show it.
	irregular bool
	// unknown is set if the data has a field or an enum value that its type does not declare, or an Any, which might.
	unknown bool
	// Err says why the data is invalid. Unlike a protobuf decoder, it also reports a field with the wrong wire type.
	Err error
}

// Measure validates a message and counts its parts, in one pass over its bytes and without allocating.
func Measure(of protoreflect.MessageDescriptor, data []byte) Shape { return layoutOf(of).measure(data) }

func (l *layout) measure(data []byte) Shape {
	s := Shape{bytes: int64(len(data))}
	s.add(l, data, maxDepth)
	return s
}

func (s Shape) viewable() bool { return s.Err == nil && !s.irregular }

// The factors below are estimates in bytes. TestEstimates compares them with the heap.

// compiled estimates the memory of generated structs.
func (s Shape) compiled() int64 {
	return s.bytes + 48*s.messages + 16*s.fields + 16*s.elements + 64*s.entries
}

// read estimates the memory for [Read]. It allows a little for each field, whose default a reader may fill in.
func (s Shape) read() int64 {
	if !s.viewable() {
		return s.Expanded()
	}
	return s.bytes + 2*s.fields + 8*s.elements + 128*s.entries
}

// Expanded estimates the memory for [Expand].
func (s Shape) Expanded() int64 {
	return s.bytes + 400*s.messages + 32*s.fields + 32*s.elements + 128*s.entries
}

// JSON estimates the memory for reading the message and writing it as JSON, with the names and zeros of all its fields.
// The text is copied a few times on its way out.
func (s Shape) JSON() int64 {
	return s.read() + 3*s.bytes + 64*s.fields + 32*s.elements + 32*s.entries
}

func (s *Shape) fail(format string, args ...any) {
	if s.Err == nil {
		s.Err = fmt.Errorf(format, args...)
	}
}

// add counts one message. It goes on after an error wherever a decoder might.
func (s *Shape) add(l *layout, data []byte, depth int) {
	if depth == 0 {
		s.fail("its messages are nested too deeply: the limit is %d levels", maxDepth)
		s.messages += int64(len(data) / 2)
		return
	}
	s.messages++
	s.fields += int64(len(l.fields))
	s.irregular, s.unknown = s.irregular || l.irregular, s.unknown || l.isAny
	var seen uint64 // the single messages, by index. A collision only costs time.
	for at := 0; at < len(data); {
		r := recordAt(data, at)
		if r.number == 0 {
			s.fail("a field of %s has a malformed tag", l.desc.FullName())
			return
		}
		if r.end == 0 {
			s.fail("field %d of %s is malformed", r.number, l.desc.FullName())
			return
		}
		at = r.end
		f, content := l.field(r.number), data[r.content:r.end]
		switch {
		case f == nil:
			s.unknown = true
			continue
		case f.isList && r.wire == protowire.BytesType && f.wire != protowire.BytesType && f.message == nil:
			s.addPacked(f, content)
			continue
		case r.wire != f.wire || f.kind == protoreflect.GroupKind:
			s.fail("field %s has the wrong wire type", f.desc.FullName())
			continue
		case f.isList:
			s.elements++
		case f.isMap:
			s.entries++
			s.messages-- // an entry is no message once it is decoded
		case f.message != nil:
			bit := uint64(1) << (f.index % 64)
			s.irregular, seen = s.irregular || seen&bit != 0, seen|bit
		}
		switch {
		case f.message != nil:
			s.add(f.message, content, depth-1)
		case f.kind == protoreflect.StringKind && !utf8.Valid(content):
			s.fail("field %s is not UTF-8", f.desc.FullName())
		case f.kind == protoreflect.EnumKind:
			s.addEnum(f, content)
		}
	}
}

func (s *Shape) addPacked(f *field, content []byte) {
	for len(content) > 0 {
		n := protowire.ConsumeFieldValue(f.desc.Number(), f.wire, content)
		if n < 0 {
			s.fail("field %s is malformed", f.desc.FullName())
			return
		}
		if f.kind == protoreflect.EnumKind {
			s.addEnum(f, content)
		}
		s.elements++
		content = content[n:]
	}
}

func (s *Shape) addEnum(f *field, content []byte) {
	n, _ := protowire.ConsumeVarint(content)
	s.unknown = s.unknown || f.desc.Enum().Values().ByNumber(protoreflect.EnumNumber(n)) == nil
}
