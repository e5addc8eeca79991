package fieldtype

import "google.golang.org/protobuf/reflect/protoreflect"

// Wrap returns a view of a field's value, in which each message is passed through a function.
func Wrap(f protoreflect.FieldDescriptor, v protoreflect.Value, wrap func(protoreflect.Message) protoreflect.Message) protoreflect.Value {
	if Element(f).Message() == nil {
		return v
	}
	return mapped(f, v, func(v protoreflect.Value) protoreflect.Value { return protoreflect.ValueOfMessage(wrap(v.Message())) })
}

// mapped passes a field's value through a function. For a list or a map, it returns a view that does so with each
// element that is read.
func mapped(f protoreflect.FieldDescriptor, v protoreflect.Value, with func(protoreflect.Value) protoreflect.Value) protoreflect.Value {
	switch {
	case f.IsList():
		return protoreflect.ValueOfList(listView{v.List(), with})
	case f.IsMap():
		return protoreflect.ValueOfMap(mapView{v.Map(), with})
	}
	return with(v)
}

type listView struct {
	protoreflect.List
	with func(protoreflect.Value) protoreflect.Value
}

func (l listView) Get(i int) protoreflect.Value { return l.with(l.List.Get(i)) }

type mapView struct {
	protoreflect.Map
	with func(protoreflect.Value) protoreflect.Value
}

func (m mapView) Get(key protoreflect.MapKey) protoreflect.Value {
	if v := m.Map.Get(key); v.IsValid() {
		return m.with(v)
	}
	return protoreflect.Value{}
}

func (m mapView) Range(visit func(protoreflect.MapKey, protoreflect.Value) bool) {
	m.Map.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool { return visit(k, m.with(v)) })
}
