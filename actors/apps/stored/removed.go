package stored

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"

	"writ/actors/apps/schema"
	"writ/base/fieldtype"
)

// withoutUnsetRemoved is a view of a message for protojson, which writes a zero value for every field that the
// message does not have. The view claims to have the removed fields, so that they are written only if set.
type withoutUnsetRemoved struct{ protoreflect.Message }

func (m withoutUnsetRemoved) ProtoReflect() protoreflect.Message { return m }
func (withoutUnsetRemoved) ProtoMethods() *protoiface.Methods    { return nil }

func (m withoutUnsetRemoved) Has(f protoreflect.FieldDescriptor) bool {
	return m.Message.Has(f) || isRemovedField(f)
}

// isRemovedField reports whether a field was removed from a message that still exists.
func isRemovedField(f protoreflect.FieldDescriptor) bool {
	return schema.IsRemoved(f) && !schema.IsRemoved(f.ContainingMessage())
}

func (m withoutUnsetRemoved) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	wrap := func(inner protoreflect.Message) protoreflect.Message { return withoutUnsetRemoved{inner} }
	m.Message.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		return visit(f, fieldtype.Wrap(f, v, wrap))
	})
}
