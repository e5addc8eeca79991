package entity

import (
	"hash/crc32"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/entityext"
	"writ/base/fieldtype"
)

// IndexField is like [Index], but the indexed value is a field of the state, such as "owner" or
// "address.city". Unlike Index, it also works in a kind that runs in a worker. It needs no [Revision],
// because the index is rebuilt automatically if you change which field it uses.
//
// The field is a string, an enum, a number or a timestamp. Entities are sorted by its value, and an enum by
// its number. The index leaves out an entity whose string is empty, or whose optional field is not set. A string
// with a declared type is indexed as handlers see it, and a decimal is sorted as a number.
func IndexField[S proto.Message](k *Kind[S], name, field string) {
	if k.def.state == nil {
		return // NewRegistry reports this
	}
	var path []protoreflect.FieldDescriptor
	var numbers []byte
	in := k.def.state.Descriptor()
	for part := range strings.SplitSeq(field, ".") {
		var f protoreflect.FieldDescriptor
		if in != nil {
			f = in.Fields().ByName(protoreflect.Name(part))
		}
		if f == nil || f.Cardinality() == protoreflect.Repeated {
			k.def.wrong("index %q: the state has no singular field %q", name, field)
			return
		}
		if fieldtype.Of(f).IsJSON() {
			k.def.wrong("index %q: the field %q holds JSON, which cannot be indexed: copy the value to a field of its own", name, part)
			return
		}
		path, numbers, in = append(path, f), protowire.AppendVarint(numbers, uint64(f.Number())), f.Message()
	}
	last := path[len(path)-1]
	class := fieldtype.KeyClassOf(last)
	if class != 0 {
		part := entityext.Of(k.def)
		if part.KeyedIndexes == nil {
			part.KeyedIndexes = map[string]protoreflect.FieldDescriptor{}
		}
		part.KeyedIndexes[name], numbers = last, append(append(numbers, 0, byte(class)), fieldtype.IndexDeclarations(path)...)
	} else if last.Kind() != protoreflect.StringKind {
		k.def.wrong("index %q: the field %q must be a string, an enum, a number or a timestamp", name, field)
		return
	}
	Index(k, name, func(state S) string {
		m := state.ProtoReflect()
		for _, f := range path[:len(path)-1] {
			if class != 0 && !m.Has(f) && fieldtype.TellsUnset(f) {
				return ""
			}
			m = m.Get(f).Message()
		}
		switch {
		case class == 0:
			return m.Get(last).String()
		case m.Has(last):
		case fieldtype.TellsUnset(last):
			return ""
		case last.Kind() == protoreflect.StringKind:
			return fieldtype.IndexKey(last, protoreflect.ValueOfString(fieldtype.Of(last).GetDefault()))
		}
		return fieldtype.IndexKey(last, m.Get(last))
	}, Revision(crc32.ChecksumIEEE(numbers)), func(i *index) { i.field = field })
}
