// Package wire reads and writes the protobuf wire format field by field. Apply uses it instead of
// generated code, because it allocates nothing, refuses unknown fields, and writes the same bytes in
// every version.
package wire

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

var ErrTwice = errors.New("field occurs twice")

// Scanner walks the fields of one encoded message without decoding what Apply
// does not need. It is strict: a field of the wrong type, a single field that
// occurs twice and a field that is not known are errors, because acting on less
// than the writer meant would make replicas differ.
type Scanner struct {
	Rest     []byte
	Number   protowire.Number
	wireType protowire.Type
	Varint   uint64 // of a varint
	data     []byte // of a length-delimited field
	Raw      []byte // the whole field, tag included
	seen     uint64
	Err      error
}

// Next moves to the next field. It is false at the end and after an error.
func (s *Scanner) Next() bool {
	if s.Err != nil || len(s.Rest) == 0 {
		return false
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

// Uint is the value of a single varint field.
func (s *Scanner) Uint() uint64 {
	s.want(protowire.VarintType)
	s.once()
	return s.Varint
}

// Flag is the value of a single boolean field.
func (s *Scanner) Flag() bool { return s.Uint() != 0 }

// Bytes is the content of a single length-delimited field.
func (s *Scanner) Bytes() []byte {
	s.once()
	return s.Item()
}

// Item is the content of a repeated length-delimited field.
func (s *Scanner) Item() []byte {
	s.want(protowire.BytesType)
	if s.Err != nil {
		return nil
	}
	return s.data
}

// Unknown refuses the current field.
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

// AppendBytes appends a length-delimited field, empty or not.
func AppendBytes(b []byte, number protowire.Number, v []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), v)
}

// BytesField is the first field with a number among encoded fields, nil if there is
// none.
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
