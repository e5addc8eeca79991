package wire

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// list is a list in a [View].
type list struct {
	field   *field
	data    []byte   // of the message that has the list
	offsets []uint32 // of the elements, after their tags
}

// addElements adds the element of a record to its list, or all of them if the record is packed.
func (m *message) addElements(f *field, data []byte, r record) {
	packed := r.wire != f.wire
	if packed && r.content == r.end {
		return
	}
	if !m.values[f.index].IsValid() {
		m.values[f.index] = protoreflect.ValueOfList(&list{field: f, data: data})
	}
	l := m.values[f.index].List().(*list)
	if !packed {
		l.offsets = append(l.offsets, uint32(r.value))
	}
	for at := r.content; packed && at < r.end; at += protowire.ConsumeFieldValue(r.number, f.wire, data[at:]) {
		l.offsets = append(l.offsets, uint32(at))
	}
}

func (l *list) Len() int      { return len(l.offsets) }
func (l *list) IsValid() bool { return l.offsets != nil }

func (l *list) Get(i int) protoreflect.Value {
	content := l.data[l.offsets[i]:]
	if l.field.wire == protowire.BytesType {
		content, _ = protowire.ConsumeBytes(content)
	}
	v, _ := l.field.decode(content)
	return v
}

func (*list) Set(int, protoreflect.Value)       { panic(readOnly) }
func (*list) Append(protoreflect.Value)         { panic(readOnly) }
func (*list) AppendMutable() protoreflect.Value { panic(readOnly) }
func (*list) NewElement() protoreflect.Value    { panic(readOnly) }
func (*list) Truncate(int)                      { panic(readOnly) }

// entries is a map in a [View].
type entries struct {
	field  *field
	values map[any][]byte // the contents of the values' records, or nil for an entry without one
}

// These are the numbers of the fields in a map's entry.
const (
	keyNumber   = 1
	valueNumber = 2
)

func (m *message) addEntry(f *field, entry []byte) {
	if !m.values[f.index].IsValid() {
		m.values[f.index] = protoreflect.ValueOfMap(&entries{f, map[any][]byte{}})
	}
	var key, value []byte
	for at := 0; at < len(entry); {
		r := recordAt(entry, at)
		switch r.number {
		case keyNumber:
			key = entry[r.content:r.end]
		case valueNumber:
			value = entry[r.content:r.end]
		default: // a decoder drops it too
		}
		at = r.end
	}
	m.values[f.index].Map().(*entries).values[f.entryPart(keyNumber, key).Interface()] = value
}

// entryPart decodes the key or the value of a map's entry. The content is nil if the entry lacks that part.
func (f *field) entryPart(number protowire.Number, content []byte) protoreflect.Value {
	part := f.message.field(number)
	if content == nil && part.message == nil {
		return part.desc.Default()
	}
	v, _ := part.decode(content)
	return v
}

func (e *entries) Len() int      { return len(e.values) }
func (e *entries) IsValid() bool { return e.values != nil }

func (e *entries) Has(key protoreflect.MapKey) bool {
	_, has := e.values[key.Interface()]
	return has
}

func (e *entries) Get(key protoreflect.MapKey) protoreflect.Value {
	if content, has := e.values[key.Interface()]; has {
		return e.field.entryPart(valueNumber, content)
	}
	return protoreflect.Value{}
}

func (e *entries) Range(visit func(protoreflect.MapKey, protoreflect.Value) bool) {
	for key, content := range e.values {
		if !visit(protoreflect.ValueOf(key).MapKey(), e.field.entryPart(valueNumber, content)) {
			return
		}
	}
}

func (*entries) Clear(protoreflect.MapKey)                      { panic(readOnly) }
func (*entries) Set(protoreflect.MapKey, protoreflect.Value)    { panic(readOnly) }
func (*entries) Mutable(protoreflect.MapKey) protoreflect.Value { panic(readOnly) }
func (*entries) NewValue() protoreflect.Value                   { panic(readOnly) }
