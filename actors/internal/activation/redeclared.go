package activation

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
)

// This file recognizes a retry after a deploy has changed only how the command's fields are declared.
//
// A fingerprint depends on two declarations that a deploy may change. It covers a zero only if the field has explicit
// presence (is optional), and it tells a list of one element from a single value. The second needs no record, because
// no version has both forms of a field. For the first, a note is stored with the fingerprint: under unchanged
// declarations, zero and unset are different payloads.

// A note follows the first of a key's one or two fingerprints, where model.SameCommand does not look. Its length
// tells its form: one byte for a command without optional fields, or else the set of those fields. If some of
// them hold zero, their set follows, and the start of the fingerprint without them.
const (
	setBytes  = 8
	hashBytes = 15
	fullBytes = 2*setBytes + hashBytes
	// maxListsTried limits the lists of one element for which Same tries every combination.
	maxListsTried = 4
)

// annotateDeclarations adds the note to the result of model.Fingerprints. It may use that slice's spare capacity.
func annotateDeclarations(fingerprints []byte, command proto.Message) []byte {
	var s shape
	s.add(command.ProtoReflect(), 0)
	note := make([]byte, 1, fullBytes)
	if s.optional != 0 {
		note = binary.BigEndian.AppendUint64(note[:0], s.optional)
	}
	if s.zero != 0 {
		note = binary.BigEndian.AppendUint64(note, s.zero)
		note = append(note, model.Fingerprint(view{command.ProtoReflect(), &former{omits: isDefault}})[:hashBytes]...)
	}
	if len(fingerprints) > sha256.Size {
		fingerprints = slices.Clip(fingerprints) // do not move the caller's second fingerprint
	}
	return slices.Insert(fingerprints, sha256.Size, note...)
}

// sameButRedeclared reports whether a command matches a fingerprint that was stored under other declarations.
func sameButRedeclared(command proto.Message, stored []byte) bool {
	if len(stored) < sha256.Size {
		return false
	}
	now, was, hash := shape{findLists: true}, shape{}, stored[:sha256.Size]
	now.add(command.ProtoReflect(), 0)
	note := stored[sha256.Size:][:len(stored)%sha256.Size]
	if len(note) >= setBytes {
		was.optional = binary.BigEndian.Uint64(note)
	}
	if len(note) == fullBytes {
		was.zero, hash = binary.BigEndian.Uint64(note[setBytes:]), note[2*setBytes:]
	}
	// Zeros are left out only if each difference among them is in a field whose declaration has changed.
	differing := was.zero ^ now.zero
	omissions := []omission{isZero, isDefault}
	if len(note) == 0 || differing == 0 || differing&^(was.optional^now.optional) != 0 {
		omissions, hash = []omission{nil}, stored[:sha256.Size]
	}
	matches := func(single []protoreflect.FullName) bool {
		return slices.ContainsFunc(omissions, func(omits omission) bool {
			return bytes.HasPrefix(model.Fingerprint(view{command.ProtoReflect(), &former{omits, single}}), hash)
		})
	}
	tried := now.lists[:min(len(now.lists), maxListsTried)]
	for chosen := range 1 << len(tried) {
		var single []protoreflect.FullName
		for i, name := range tried {
			if chosen>>i&1 == 1 {
				single = append(single, name)
			}
		}
		if matches(single) {
			return true
		}
	}
	return false
}

// shape describes how a command's fields are declared.
type shape struct {
	// optional holds the scalar fields with explicit presence, and zero those of them that are set to zero. A
	// field's bit follows from its number and those of the fields around it.
	optional, zero uint64
	// lists holds the lists of one string or message, if findLists is set.
	lists     []protoreflect.FullName
	findLists bool
}

func (s *shape) add(m protoreflect.Message, offset uint) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		at := offset + uint(f.Number())
		inner := at*13 + 7
		switch {
		case optionalScalar(f):
			s.optional |= 1 << (at % 64)
			if m.Has(f) && isDefault(f, m.Get(f)) {
				s.zero |= 1 << (at % 64)
			}
		case f.IsMap():
			if f.MapValue().Message() != nil && m.Has(f) {
				*s = s.withEntries(m.Get(f).Map(), inner)
			}
		case f.IsList():
			if (s.findLists || f.Message() != nil) && m.Has(f) {
				s.addList(f, m.Get(f).List(), inner)
			}
		case f.Message() != nil && m.Has(f):
			s.add(m.Get(f).Message(), inner)
		}
	}
}

// withEntries works on a copy, so that only commands with such maps move their shape to the heap.
func (s *shape) withEntries(entries protoreflect.Map, offset uint) shape {
	more := *s
	for _, v := range entries.Range {
		more.add(v.Message(), offset)
	}
	return more
}

func (s *shape) addList(f protoreflect.FieldDescriptor, list protoreflect.List, offset uint) {
	if s.findLists && list.Len() == 1 && !f.IsPacked() && !slices.Contains(s.lists, f.FullName()) {
		s.lists = append(s.lists, f.FullName())
	}
	if !s.findLists && list.Len() > longList && !hasOptional(f.Message(), map[protoreflect.FullName]bool{}) {
		return
	}
	for i := 0; f.Message() != nil && i < list.Len(); i++ {
		s.add(list.Get(i).Message(), offset)
	}
}

// longList is the length from which searching a list's type costs less than searching its elements.
const longList = 16

// hasOptional reports whether a message type, which may be nil, or one within it has an optional scalar.
func hasOptional(m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if m == nil || seen[m.FullName()] {
		return false
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		if f := m.Fields().Get(i); optionalScalar(f) || hasOptional(f.Message(), seen) {
			return true
		}
	}
	return false
}

func optionalScalar(f protoreflect.FieldDescriptor) bool {
	return f.HasPresence() && f.Message() == nil
}

func isZero(f protoreflect.FieldDescriptor, v protoreflect.Value) bool { return v.Equal(f.Default()) }

// isDefault also accepts the zero of a decimal, date or UUID, which a typed client sends only in an optional field.
func isDefault(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
	if zero := isZero(f, v); zero || f.Kind() != protoreflect.StringKind {
		return zero
	}
	t := fieldtype.Of(f)
	return t.IsText() && !t.IsEnum() && v.String() == t.GetDefault()
}
