package commandjson

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

// Discard says what may be lost when another system's JSON is decoded.
type Discard struct {
	// UnknownEnums allows enum names that the message does not declare.
	UnknownEnums bool
}

// Reply decodes the body of a receiver that has accepted a call, and returns an error if it does not fit. It ignores
// unknown fields, unless they look like misspellings. An empty body counts as an empty object.
func (d Discard) Reply(body []byte, reply proto.Message) error {
	if len(bytes.TrimSpace(body)) == 0 {
		body = []byte("{}")
	}
	if err := Unmarshal(protojson.UnmarshalOptions{DiscardUnknown: true}, body, reply); err != nil {
		return err
	}
	v, err := ParseAny(body)
	if err != nil {
		return err
	}
	of := reply.ProtoReflect().Descriptor()
	enums := slices.DeleteFunc(Omitted(v, of), func(v fieldtype.Violation) bool { return !fieldtype.IsEnum(v.Field) })
	return cmp.Or(d.message(v, of), d.Check(reply), fieldtype.Error(enums))
}

// Check returns an error if a decoded reply lacks a required value, or has one that its field does not allow.
func (d Discard) Check(reply proto.Message) error {
	return fieldtype.Error(slices.DeleteFunc(fieldtype.CheckInput(reply), func(v fieldtype.Violation) bool {
		return d.UnknownEnums && !v.Missing() && fieldtype.IsEnum(v.Field)
	}))
}

// SuppliedReply is like Reply for the reply that an operator supplies. It refuses unknown fields, because here they
// are probably typing errors, and the entity gets only one answer.
func (d Discard) SuppliedReply(text []byte, reply proto.Message) error {
	if err := Unmarshal(protojson.UnmarshalOptions{}, text, reply); err != nil {
		return err
	}
	return d.Reply(text, reply)
}

// DeclinedReply decodes the body of a receiver that has declined a call. That is often of another type, so it leaves
// the reply empty if a handler could not read it.
func DeclinedReply(body []byte, reply proto.Message) {
	unreadable := func(v fieldtype.Violation) bool { return !fieldtype.IsEnum(v.Field) }
	if Unmarshal(protojson.UnmarshalOptions{DiscardUnknown: true}, body, reply) != nil || slices.ContainsFunc(fieldtype.CheckStored(reply), unreadable) {
		proto.Reset(reply)
	}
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
