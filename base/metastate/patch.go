package metastate

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	nodev1 "writ/proto/writ/node/v1"
)

var errMismatch = errors.New("the patch does not fit the field")

// patch writes a patched copy of the second message into the first, which must be empty. It does not change
// the original, but the two messages share their unchanged parts.
func patch(to, from protoreflect.Message, p *nodev1.Patch) error {
	for field, value := range from.Range {
		to.Set(field, value)
	}
	to.SetUnknown(from.GetUnknown())
	for _, f := range p.GetFields() {
		field := from.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(f.GetNumber()))
		if field == nil {
			return fmt.Errorf("this program does not know field %d of %s: start a newer version of the program on this node", f.GetNumber(), from.Descriptor().Name())
		}
		to.Clear(field) // both messages share the old value, so it must not be modified in place
		if err := patchField(to, from, field, f); err != nil {
			return fmt.Errorf("%s: %w", field.Name(), err)
		}
	}
	return nil
}

func patchField(to, from protoreflect.Message, field protoreflect.FieldDescriptor, f *nodev1.FieldPatch) error {
	values, removed := from.New(), from.New()
	if err := cmp.Or(proto.Unmarshal(f.GetValues(), values.Interface()), proto.Unmarshal(f.GetRemoved(), removed.Interface())); err != nil {
		return err
	}
	switch {
	case field.IsMap():
		merged, gone := to.Mutable(field).Map(), removed.Get(field).Map()
		for _, part := range []protoreflect.Message{from, values} {
			for key, value := range part.Get(field).Map().Range {
				if !gone.Has(key) {
					merged.Set(key, value)
				}
			}
		}
	case len(f.GetRuns()) > 0:
		if !field.IsList() {
			return errMismatch
		}
		return patchList(to.Mutable(field).List(), from.Get(field).List(), values.Get(field).List(), f.GetRuns())
	case f.GetPatch() != nil:
		if field.IsList() || field.Message() == nil {
			return errMismatch
		}
		return patch(to.Mutable(field).Message(), from.Get(field).Message(), f.GetPatch())
	case values.Has(field):
		to.Set(field, values.Get(field))
	}
	return nil
}

func patchList(to, from, inserted protoreflect.List, runs []*nodev1.ListRun) error {
	take := func(list protoreflect.List, first, count int) bool {
		for i := first; i < min(first+count, list.Len()); i++ {
			to.Append(list.Get(i))
		}
		return first+count <= list.Len()
	}
	next := 0
	for _, run := range runs {
		if !take(inserted, next, int(run.GetInserted())) || !take(from, int(run.GetFrom()), int(run.GetKept())) {
			return errMismatch
		}
		next += int(run.GetInserted())
	}
	return nil
}
