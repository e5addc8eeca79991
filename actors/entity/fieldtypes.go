package entity

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/entityext"
	"writ/base/fieldtype"
)

// checkFieldTypes validates the options of writ.schema.v1 in the kind's messages.
func (d *Definition) checkFieldTypes() []error {
	types := slices.AppendSeq([]protoreflect.MessageType{d.state}, maps.Values(entityext.Of(d).Tables))
	for _, handlers := range []map[protoreflect.FullName]*Handler{d.commands, d.events, d.queries} {
		for _, h := range handlers {
			types = append(types, h.Type, h.Reply)
		}
	}
	for _, j := range d.journals {
		types = append(types, j.Type)
	}
	var messages []protoreflect.MessageDescriptor
	for _, t := range types {
		if t != nil {
			messages = append(messages, t.Descriptor())
		}
	}
	if err := fieldtype.Validate(messages...); err != nil {
		return []error{err}
	}
	return nil
}
