package commandjson

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/internal/base/fieldtype"
)

// Discard says what may be lost when another system's JSON is decoded.
type Discard struct {
	// UnknownEnums allows enum names that the message does not declare.
	UnknownEnums bool
}

// Reply decodes the body of a receiver that has accepted a call. It ignores unknown fields, unless they look like
// misspellings.
//
// The error err means that no handler could read the reply. The error doubt means that it lacks a required value, or
// has an undeclared member of a string enum. Only a strict app refuses such a reply.
func (d Discard) Reply(body []byte, reply proto.Message) (doubt, err error) {
	if err := Unmarshal(protojson.UnmarshalOptions{DiscardUnknown: true}, body, reply); err != nil {
		return nil, err
	}
	v, err := ParseAny(body)
	if err == nil {
		err = d.message(v, reply.ProtoReflect().Descriptor())
	}
	if err != nil {
		return nil, err
	}
	return d.checkValues(reply)
}

// SuppliedReply is like Reply for the reply that an operator supplies. It refuses unknown fields, because here they
// are probably typing errors, and the entity gets only one answer.
func (d Discard) SuppliedReply(text []byte, reply proto.Message) (doubt, err error) {
	if err := Unmarshal(protojson.UnmarshalOptions{}, text, reply); err != nil {
		return nil, err
	}
	return d.Reply(text, reply)
}

// DeclinedReply decodes the body of a receiver that has declined a call. That is often of another type, so it leaves
// the reply empty if a handler could not read it.
func DeclinedReply(body []byte, reply proto.Message) {
	err := Unmarshal(protojson.UnmarshalOptions{DiscardUnknown: true}, body, reply)
	if err == nil {
		_, err = Discard{}.checkValues(reply)
	}
	if err != nil {
		proto.Reset(reply)
	}
}

func (d Discard) checkValues(reply proto.Message) (doubt, err error) {
	isEnum := func(v fieldtype.Violation) bool { return fieldtype.Of(v.Field).IsEnum() }
	doubtful := slices.DeleteFunc(fieldtype.CheckInput(reply), func(v fieldtype.Violation) bool {
		return !v.Missing() && (!isEnum(v) || d.UnknownEnums)
	})
	return fieldtype.Error(doubtful), fieldtype.Error(slices.DeleteFunc(fieldtype.CheckStored(reply), isEnum))
}

// message returns an error if protojson's DiscardUnknown has dropped data that was meant for the message: an
// undeclared enum name, or a misspelled field name.
func (d Discard) message(v *Value, message protoreflect.MessageDescriptor) error {
	// Skip the well-known types, which have their own JSON forms.
	if message.FullName().Parent() == "google.protobuf" {
		return nil
	}
	for i, name := range v.Names {
		field := Field(message, name)
		if field == nil {
			if err := checkSpelling(v, name, message); err != nil {
				return err
			}
		} else if err := d.field(&v.Members[i], field); err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
	}
	return nil
}

func (d Discard) field(v *Value, field protoreflect.FieldDescriptor) (err error) {
	values := []Value{*v}
	if field.Cardinality() == protoreflect.Repeated {
		values = v.Members
	}
	if field.IsMap() {
		field = field.MapValue()
	}
	for i := 0; i < len(values) && err == nil; i++ {
		switch {
		case field.Enum() != nil && values[i].Sort == Text && !d.UnknownEnums:
			err = checkValue(nil, &values[i], field)
		case field.Message() != nil:
			err = d.message(&values[i], field.Message())
		}
	}
	return err
}
