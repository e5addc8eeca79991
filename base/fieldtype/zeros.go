package fieldtype

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"

	schemav1 "writ/proto/writ/schema/v1"
)

// HasZero reports whether a field holds a value although protobuf omits it. That is not so for an optional field, a
// message or a union, nor where an empty text or an enum's UNSPECIFIED stands for no value.
func HasZero(f protoreflect.FieldDescriptor) bool {
	switch t := Of(f); {
	case f.Cardinality() == protoreflect.Repeated, isPlainDuration(f):
		return true
	case TellsUnset(f), f.Message() != nil:
		return false
	case f.Enum() != nil:
		return !strings.HasSuffix(string(f.Enum().Values().Get(0).Name()), "UNSPECIFIED")
	default:
		return !t.IsText() || t.GetDefault() != "" || t.Member("") != nil
	}
}

// isPlainDuration reports whether a field is a duration that the libraries treat like a number.
func isPlainDuration(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Message().FullName() == "google.protobuf.Duration" && Of(f).GetDefaultIfUnset()
}

// Respelled returns a read-only view of a command in which the zeros of the fields that JSON must give are all written out,
// or all left out. JSON has such a zero as "0" or "0s", and a typed client's encoding of the same command has nothing.
func Respelled(command proto.Message, written bool) proto.Message {
	return (&rewrite{
		covers: func(field) bool { return true },
		single: func(m protoreflect.Message, f field, v protoreflect.Value) protoreflect.Value {
			switch isText := f.IsText() && f.GetDefault() != ""; {
			case !f.GetGiven(), !isText && !isPlainDuration(f.desc), v.IsValid() == written:
			case written:
				return f.defaultIn(m)
			case isText && v.String() == f.GetDefault(), !isText && proto.Size(v.Message().Interface()) == 0:
				return protoreflect.Value{}
			}
			return v
		},
	}).apply(command)
}

// IsEnum reports whether a field is an enum, stored as a number or as a string.
func IsEnum(f protoreflect.FieldDescriptor) bool { return f.Enum() != nil || Of(f).IsEnum() }

// MustBeGiven reports whether JSON must give a field. The libraries mark such fields. In any other file, an enum without
// a default needs no mark.
func MustBeGiven(f protoreflect.FieldDescriptor) bool {
	switch t := Of(f); {
	case t.GetGiven():
		return true
	case f.Cardinality() == protoreflect.Repeated, f.HasPresence(), !IsEnum(f), proto.HasExtension(f.ParentFile().Options(), schemav1.E_DeclaresTypes):
		return false
	default:
		return f.Enum() != nil && HasZero(f) || t.IsEnum() && !HasZero(f)
	}
}

// Zeros returns the paths of the selected fields that a message omits, at any depth. A path consists of field numbers,
// such as "2.1", and covers all elements of a list or a map.
func Zeros(m proto.Message, selected func(protoreflect.FieldDescriptor) bool) (paths []string) {
	var visit func(protoreflect.Message, *place)
	visit = func(m protoreflect.Message, at *place) {
		for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
			switch f := fields.Get(i); {
			case !m.Has(f):
				if selected(f) && !slices.Contains(paths, at.pathOf(f)) {
					paths = append(paths, at.pathOf(f))
				}
			case hasOwnMessages(f):
				inner := at.into(f)
				eachMessage(f, m.Get(f), func(element protoreflect.Message) { visit(element, inner) })
			}
		}
	}
	visit(m.ProtoReflect(), &place{message: proto.MessageName(m)})
	return paths
}

// hasOwnMessages reports whether a field holds messages other than the well-known types, which have JSON forms of their own.
func hasOwnMessages(f protoreflect.FieldDescriptor) bool {
	m := Element(f).Message()
	return m != nil && m.FullName().Parent() != "google.protobuf"
}

func eachMessage(f protoreflect.FieldDescriptor, v protoreflect.Value, visit func(protoreflect.Message)) {
	switch {
	case f.IsList():
		for i := range v.List().Len() {
			visit(v.List().Get(i).Message())
		}
	case f.IsMap():
		for _, element := range v.Map().Range {
			visit(element.Message())
		}
	default:
		visit(v.Message())
	}
}

// place is the position of a message within another.
type place struct {
	prefix  string
	message protoreflect.FullName
	outer   *place
}

func (p *place) pathOf(f protoreflect.FieldDescriptor) string {
	return p.prefix + strconv.Itoa(int(f.Number()))
}

// into returns the place of a field's messages. A message within itself keeps its outer place, so that the schema
// limits the number of paths.
func (p *place) into(f protoreflect.FieldDescriptor) *place {
	name := Element(f).Message().FullName()
	for outer := p; outer != nil; outer = outer.outer {
		if outer.message == name {
			return outer
		}
	}
	return &place{p.pathOf(f) + ".", name, p}
}

// WithZeros returns a view of a message in which protojson also writes the fields that [Zeros] has listed.
func WithZeros(m proto.Message, paths []string) proto.Message {
	if len(paths) == 0 || proto.MessageName(m).Parent() == "google.protobuf" {
		return m
	}
	return withZeros{m.ProtoReflect(), &place{message: proto.MessageName(m)}, paths}
}

type withZeros struct {
	protoreflect.Message
	at    *place
	paths []string
}

func (m withZeros) ProtoReflect() protoreflect.Message { return m }
func (withZeros) ProtoMethods() *protoiface.Methods    { return nil }

func (m withZeros) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	for i, fields := 0, m.Descriptor().Fields(); i < fields.Len(); i++ {
		f := fields.Get(i)
		v, set := m.Get(f), m.Has(f)
		switch {
		case set && hasOwnMessages(f):
			inner := m.at.into(f)
			v = Wrap(f, v, func(element protoreflect.Message) protoreflect.Message { return withZeros{element, inner, m.paths} })
		case set:
		case !slices.Contains(m.paths, m.at.pathOf(f)) || !HasZero(f):
			continue
		case Of(f).IsText() && f.Cardinality() != protoreflect.Repeated:
			v = protoreflect.ValueOfString(Of(f).GetDefault())
			if Of(f).IsDecimal() {
				v = protoreflect.ValueOfString(plainDecimal(v.String()))
			}
		}
		if !visit(f, v) {
			return
		}
	}
}
