// Package wire reads and writes the protobuf wire format field by field. Apply uses it instead of
// generated code, because it allocates nothing, refuses unknown fields, and writes the same bytes in
// every version.
package wire

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// ErrTwice reports that a message contains a singular field more than once, or more than one field of a
// oneof.
var ErrTwice = errors.New("field occurs twice")

// Scanner iterates over the fields of one encoded message. Its accessors are strict: a wrong wire type, a
// singular field that occurs twice, or an unknown field sets Err. Ignoring such a field could make replicas
// differ.
type Scanner struct {
	Rest     []byte
	Number   protowire.Number
	wireType protowire.Type
	Varint   uint64 // value of a varint field
	data     []byte // content of a length-delimited field
	Raw      []byte // the whole field, tag included
	seen     uint64
	Err      error
}

// Next moves to the next field. It returns false at the end and after an error.
func (s *Scanner) Next() bool {
	if s.Err != nil || len(s.Rest) == 0 {
		return false
	}
	if s.nextShort() {
		return true
	}
	number, wire, n := protowire.ConsumeTag(s.Rest)
	if n < 0 {
		return s.fail(protowire.ParseError(n))
	}
	body := s.Rest[n:]
	size := 0
	switch wire {
	case protowire.VarintType:
		s.Varint, size = protowire.ConsumeVarint(body)
	case protowire.BytesType:
		s.data, size = protowire.ConsumeBytes(body)
	default:
		size = protowire.ConsumeFieldValue(number, wire, body)
	}
	if size < 0 {
		return s.fail(protowire.ParseError(size))
	}
	s.Number, s.wireType = number, wire
	s.Raw = s.Rest[:n+size]
	s.Rest = body[size:]
	return true
}

// nextShort is the fast path of Next. It handles a field with a one-byte tag followed by a one-byte value or
// length, which covers most fields. For any other field, it changes nothing and returns false.
func (s *Scanner) nextShort() bool {
	b := s.Rest
	if len(b) < 2 || b[0]|b[1] >= 0x80 || b[0]>>3 == 0 {
		return false
	}
	wire, end := protowire.Type(b[0]&7), 2
	switch {
	case wire == protowire.VarintType:
		s.Varint = uint64(b[1])
	case wire == protowire.BytesType && end+int(b[1]) <= len(b):
		end += int(b[1])
		s.data = b[2:end]
	default:
		return false
	}
	s.Number, s.wireType, s.Raw, s.Rest = protowire.Number(b[0]>>3), wire, b[:end], b[end:]
	return true
}

// Uint returns the value of a singular varint field.
func (s *Scanner) Uint() uint64 {
	s.want(protowire.VarintType)
	s.once()
	return s.Varint
}

// Flag returns the value of a singular boolean field.
func (s *Scanner) Flag() bool { return s.Uint() != 0 }

// Bytes returns the content of a singular length-delimited field.
func (s *Scanner) Bytes() []byte {
	s.once()
	return s.Item()
}

// Item returns one element of a repeated length-delimited field.
func (s *Scanner) Item() []byte {
	s.want(protowire.BytesType)
	if s.Err != nil {
		return nil
	}
	return s.data
}

// Unknown sets Err to report that the current field is not known.
func (s *Scanner) Unknown() { s.fail(fmt.Errorf("field %d is not known", s.Number)) }

func (s *Scanner) want(wire protowire.Type) {
	if s.wireType != wire {
		s.fail(fmt.Errorf("field %d has wire type %d", s.Number, s.wireType))
	}
}

func (s *Scanner) once() {
	if s.Number > 63 {
		s.Unknown()
		return
	}
	bit := uint64(1) << s.Number
	if s.seen&bit != 0 {
		s.fail(fmt.Errorf("field %d: %w", s.Number, ErrTwice))
	}
	s.seen |= bit
}

func (s *Scanner) fail(err error) bool {
	if s.Err == nil {
		s.Err = err
	}
	return false
}

// AppendUint appends a varint field, unless the value is 0.
func AppendUint(b []byte, number protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), v)
}

// AppendBytes appends a length-delimited field, even if it is empty.
func AppendBytes(b []byte, number protowire.Number, v []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), v)
}

// BytesField returns the first length-delimited field with the given field number in a message, or nil.
func BytesField(b []byte, want protowire.Number) []byte {
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil
		}
		b = b[n:]
		if number == want && wire == protowire.BytesType {
			v, _ := protowire.ConsumeBytes(b)
			return v
		}
		n = protowire.ConsumeFieldValue(number, wire, b)
		if n < 0 {
			return nil
		}
		b = b[n:]
	}
	return nil
}
