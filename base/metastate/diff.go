package metastate

import (
	"bytes"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	nodev1 "writ/proto/writ/node/v1"
)

// diff returns the patch that turns one message into another. It returns nil if their unknown protobuf fields
// differ, because a patch cannot express that.
func diff(from, to protoreflect.Message) (*nodev1.Patch, error) {
	if !bytes.Equal(from.GetUnknown(), to.GetUnknown()) {
		return nil, nil
	}
	p, fields := &nodev1.Patch{}, from.Descriptor().Fields()
	for i := range fields.Len() {
		f, err := diffField(from, to, fields.Get(i))
		if err != nil {
			return nil, err
		}
		if f != nil {
			p.Fields = append(p.Fields, f)
		}
	}
	return p, nil
}

// diffField returns the patch for one field, from its value in the first message to its value in the second.
// It returns nil if the values are equal.
func diffField(from, to protoreflect.Message, field protoreflect.FieldDescriptor) (_ *nodev1.FieldPatch, err error) {
	was, is := from.Get(field), to.Get(field)
	if from.Has(field) == to.Has(field) && equal(field, was, is) {
		return nil, nil
	}
	f := &nodev1.FieldPatch{Number: int32(field.Number())}
	values, removed := from.New(), from.New()
	switch {
	case field.IsMap():
		diffMap(field, was.Map(), is.Map(), values.Mutable(field).Map(), removed.Mutable(field).Map())
	case !to.Has(field):
	case field.Message() == nil || !from.Has(field):
		values.Set(field, is)
	case field.IsList():
		f.Runs, err = diffList(was.List(), is.List(), values.Mutable(field).List())
	default:
		if f.Patch, err = diff(was.Message(), is.Message()); f.Patch == nil {
			values.Set(field, is)
		}
	}
	if err == nil {
		f.Values, err = proto.Marshal(values.Interface())
	}
	if err == nil {
		f.Removed, err = proto.Marshal(removed.Interface())
	}
	return f, err
}

// equal is Value.Equal, but several times faster for messages, and skips those that both values share.
func equal(field protoreflect.FieldDescriptor, a, b protoreflect.Value) bool {
	switch {
	case field.IsMap():
		x, y := a.Map(), b.Map()
		if x.Len() != y.Len() {
			return false
		}
		for key, value := range x.Range {
			if !y.Has(key) || !equalElements(field.MapValue(), value, y.Get(key)) {
				return false
			}
		}
		return true
	case field.Message() == nil:
		return a.Equal(b)
	case field.IsList():
		x, y := a.List(), b.List()
		same := x.Len() == y.Len()
		for i := 0; same && i < x.Len(); i++ {
			same = equalElements(field, x.Get(i), y.Get(i))
		}
		return same
	}
	return equalMessages(a.Message(), b.Message())
}

func equalElements(field protoreflect.FieldDescriptor, a, b protoreflect.Value) bool {
	if field.Message() == nil {
		return a.Equal(b)
	}
	return proto.Equal(a.Message().Interface(), b.Message().Interface()) // it compares the pointers first
}

func equalMessages(a, b protoreflect.Message) bool {
	if a.Interface() == b.Interface() {
		return true
	}
	fields := a.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); a.Has(f) != b.Has(f) || a.Has(f) && !equal(f, a.Get(f), b.Get(f)) {
			return false
		}
	}
	return bytes.Equal(a.GetUnknown(), b.GetUnknown())
}

func diffMap(field protoreflect.FieldDescriptor, was, is, changed, removed protoreflect.Map) {
	for key, value := range is.Range {
		if !was.Has(key) || !equalElements(field.MapValue(), was.Get(key), value) {
			changed.Set(key, value)
		}
	}
	for key := range was.Range {
		if !is.Has(key) {
			removed.Set(key, removed.NewValue())
		}
	}
}

// diffList describes the new list as ranges that are copied from the old list, with insertions between them.
// It matches elements by comparing their encodings. The arguments are the old list, the new list, and a list
// to which diffList appends the inserted elements.
func diffList(was, is, inserted protoreflect.List) ([]*nodev1.ListRun, error) {
	encode := func(v protoreflect.Value) (string, error) {
		b, err := proto.MarshalOptions{Deterministic: true}.Marshal(v.Message().Interface())
		return string(b), err
	}
	old, index := make([]string, was.Len()), make(map[string]uint32, was.Len())
	for i := len(old) - 1; i >= 0; i-- {
		encoded, err := encode(was.Get(i))
		if err != nil {
			return nil, err
		}
		old[i], index[encoded] = encoded, uint32(i)
	}
	runs := []*nodev1.ListRun{{}}
	for i := range is.Len() {
		encoded, err := encode(is.Get(i))
		if err != nil {
			return nil, err
		}
		run := runs[len(runs)-1]
		if next := int(run.From + run.Kept); run.Kept > 0 && next < len(old) && old[next] == encoded {
			run.Kept++
			continue
		}
		if run.Kept > 0 {
			run = &nodev1.ListRun{}
			runs = append(runs, run)
		}
		if at, found := index[encoded]; found {
			run.From, run.Kept = at, 1
		} else {
			run.Inserted++
			inserted.Append(is.Get(i))
		}
	}
	return runs, nil
}
