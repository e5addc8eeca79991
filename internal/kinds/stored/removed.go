package stored

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/runtime/protoiface"

	"writ/internal/kinds/schema"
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
	m.Message.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool { return visit(f, view(v)) })
}

// view applies withoutUnsetRemoved to the messages in a value.
func view(v protoreflect.Value) protoreflect.Value {
	switch inner := v.Interface().(type) {
	case protoreflect.Message:
		return protoreflect.ValueOfMessage(withoutUnsetRemoved{inner})
	case protoreflect.List:
		return protoreflect.ValueOfList(listView{inner})
	case protoreflect.Map:
		return protoreflect.ValueOfMap(mapView{inner})
	}
	return v
}

type listView struct{ protoreflect.List }

func (l listView) Get(i int) protoreflect.Value { return view(l.List.Get(i)) }

type mapView struct{ protoreflect.Map }

func (m mapView) Range(visit func(protoreflect.MapKey, protoreflect.Value) bool) {
	m.Map.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool { return visit(k, view(v)) })
}
