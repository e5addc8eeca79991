package entity

import (
	"hash/crc32"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// IndexField is like [Index], but the indexed value is a string field of the state, such as "owner" or
// "address.city". Unlike Index, it also works in a kind that runs in a worker. It needs no [Revision],
// because the index is rebuilt automatically if you change which field it uses.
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
		path, numbers, in = append(path, f), protowire.AppendVarint(numbers, uint64(f.Number())), f.Message()
	}
	last := path[len(path)-1]
	if last.Kind() != protoreflect.StringKind {
		k.def.wrong("index %q: the field %q must be a string", name, field)
		return
	}
	Index(k, name, func(state S) string {
		m := state.ProtoReflect()
		for _, f := range path[:len(path)-1] {
			m = m.Get(f).Message()
		}
		return m.Get(last).String()
	}, Revision(crc32.ChecksumIEEE(numbers)), func(i *index) { i.field = field })
}
