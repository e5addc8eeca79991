package wire

import (
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// layout holds what is needed to read one type of message. Asking the descriptors would take most of the time.
type layout struct {
	desc     protoreflect.MessageDescriptor
	fields   []field  // by index
	byNumber []*field // for the numbers below denseNumbers
	byRank   []*field // see rankOf
	// irregular is set if the message can have extensions, which a view cannot show.
	irregular bool
	isAny     bool
}

const denseNumbers = 256

type field struct {
	desc    protoreflect.FieldDescriptor
	index   int
	rank    int // see rankOf
	kind    protoreflect.Kind
	wire    protowire.Type // of one value
	message *layout        // of a message, or of a map's entries
	// rivals are the indexes of the other fields in its oneof.
	rivals                            []int
	isList, isPacked, isMap, presence bool
}

// cachedVersions limits the versions of one message in the cache, because each deploy brings new descriptors.
const cachedVersions = 8

// layouts maps a message's name to a []*layout, the latest first.
var layouts sync.Map //nolint:gochecknoglobals // descriptors have no place for derived data

func layoutOf(desc protoreflect.MessageDescriptor) *layout {
	found, _ := layouts.Load(desc.FullName())
	versions, _ := found.([]*layout)
	for _, l := range versions {
		if l.desc == desc {
			return l
		}
	}
	l := newLayout(desc, map[protoreflect.MessageDescriptor]*layout{})
	layouts.Store(desc.FullName(), append([]*layout{l}, versions[:min(len(versions), cachedVersions-1)]...))
	return l
}

func newLayout(desc protoreflect.MessageDescriptor, known map[protoreflect.MessageDescriptor]*layout) *layout {
	if desc == nil || known[desc] != nil {
		return known[desc]
	}
	l := &layout{desc: desc, fields: make([]field, desc.Fields().Len()), irregular: desc.ExtensionRanges().Len() > 0}
	known[desc], l.isAny = l, desc.FullName() == "google.protobuf.Any"
	for i := range l.fields {
		d, f := desc.Fields().Get(i), &l.fields[i]
		*f = field{
			desc: d, index: i, kind: d.Kind(), wire: wireType(d.Kind()), message: newLayout(d.Message(), known),
			rank: rankOf(d), isList: d.IsList(), isPacked: d.IsPacked(), isMap: d.IsMap(), presence: d.HasPresence(),
		}
		for j, oneof := 0, d.ContainingOneof(); oneof != nil && j < oneof.Fields().Len(); j++ {
			if rival := oneof.Fields().Get(j).Index(); rival != i {
				f.rivals = append(f.rivals, rival)
			}
		}
		if number := int(d.Number()); number < denseNumbers {
			l.byNumber = append(l.byNumber, make([]*field, max(0, number+1-len(l.byNumber)))...)
			l.byNumber[number] = f
		}
		l.byRank = append(l.byRank, f)
	}
	slices.SortFunc(l.byRank, func(a, b *field) int { return a.rank - b.rank })
	return l
}

// field returns the field with a number, or nil.
func (l *layout) field(number protowire.Number) *field {
	if int(number) < len(l.byNumber) {
		return l.byNumber[number]
	}
	return l.sparseField(number)
}

func (l *layout) sparseField(number protowire.Number) *field {
	if d := l.desc.Fields().ByNumber(number); d != nil {
		return &l.fields[d.Index()]
	}
	return nil
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	default:
		return protowire.VarintType
	}
}

// record locates one field in a message's bytes.
type record struct {
	number protowire.Number
	wire   protowire.Type
	// value is the offset of what follows the tag, and content that of what follows its length, if it has one.
	value, content, end int
}

// recordAt reads the record at an offset. Its number is 0 if its tag is malformed, and its end if its value is.
func recordAt(data []byte, at int) (r record) {
	// Most records have a tag of one byte, and then a length or a number of one byte.
	if tag := data[at]; tag >= 1<<3 && tag < 0x80 && at+1 < len(data) && data[at+1] < 0x80 {
		number, wire := protowire.Number(tag>>3), protowire.Type(tag&7)
		if end := at + 2 + int(data[at+1]); wire == protowire.BytesType && end <= len(data) {
			return record{number, wire, at + 1, at + 2, end}
		}
		if wire == protowire.VarintType {
			return record{number, wire, at + 1, at + 1, at + 2}
		}
	}
	number, wire, n := protowire.ConsumeTag(data[at:])
	if n < 0 || number > protowire.MaxValidNumber {
		return r
	}
	r = record{number: number, wire: wire, value: at + n, content: at + n}
	n = protowire.ConsumeFieldValue(number, wire, data[r.value:])
	if n < 0 {
		return r
	}
	r.end = r.value + n
	if wire == protowire.BytesType {
		_, n = protowire.ConsumeVarint(data[r.value:])
		r.content += n
	}
	return r
}
