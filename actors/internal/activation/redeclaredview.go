package activation

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// omission reports whether the value of an optional field counts as unset.
type omission func(protoreflect.FieldDescriptor, protoreflect.Value) bool

// former says how a view differs from its message.
type former struct {
	omits  omission                // may be nil
	single []protoreflect.FullName // these lists are single values, if they have one element
}

// view shows a message as other declarations would decode it, as far as a fingerprint reads it.
type view struct {
	protoreflect.Message
	as *former
}

func (v view) ProtoReflect() protoreflect.Message { return v }

func (v view) Range(visit func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
	v.Message.Range(func(f protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if slices.Contains(v.as.single, f.FullName()) && value.List().Len() == 1 {
			f = singular{f}
		}
		return v.as.omits != nil && optionalScalar(f) && v.as.omits(f, value) || visit(f, v.Get(f))
	})
}

func (v view) Get(f protoreflect.FieldDescriptor) protoreflect.Value {
	if s, ok := f.(singular); ok {
		return v.Get(s.FieldDescriptor).List().Get(0)
	}
	return v.as.wrap(v.Message.Get(f))
}

func (f *former) wrap(value protoreflect.Value) protoreflect.Value {
	switch v := value.Interface().(type) {
	case protoreflect.Message:
		return protoreflect.ValueOfMessage(view{v, f})
	case protoreflect.List:
		return protoreflect.ValueOfList(listView{v, f})
	case protoreflect.Map:
		return protoreflect.ValueOfMap(mapView{v, f})
	}
	return value
}

type singular struct{ protoreflect.FieldDescriptor }

func (singular) IsList() bool { return false }

type listView struct {
	protoreflect.List
	as *former
}

func (l listView) Get(i int) protoreflect.Value { return l.as.wrap(l.List.Get(i)) }

type mapView struct {
	protoreflect.Map
	as *former
}

func (m mapView) Get(key protoreflect.MapKey) protoreflect.Value { return m.as.wrap(m.Map.Get(key)) }
