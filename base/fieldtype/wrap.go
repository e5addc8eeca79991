package fieldtype

import "google.golang.org/protobuf/reflect/protoreflect"

// Wrap returns a view of a field's value for protojson, in which each message is passed through a function.
func Wrap(v protoreflect.Value, wrap func(protoreflect.Message) protoreflect.Message) protoreflect.Value {
	switch inner := v.Interface().(type) {
	case protoreflect.Message:
		return protoreflect.ValueOfMessage(wrap(inner))
	case protoreflect.List:
		return protoreflect.ValueOfList(listView{inner, wrap})
	case protoreflect.Map:
		return protoreflect.ValueOfMap(mapView{inner, wrap})
	}
	return v
}

type listView struct {
	protoreflect.List
	wrap func(protoreflect.Message) protoreflect.Message
}

func (l listView) Get(i int) protoreflect.Value { return Wrap(l.List.Get(i), l.wrap) }

type mapView struct {
	protoreflect.Map
	wrap func(protoreflect.Message) protoreflect.Message
}

func (m mapView) Range(visit func(protoreflect.MapKey, protoreflect.Value) bool) {
	m.Map.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool { return visit(k, Wrap(v, m.wrap)) })
}
