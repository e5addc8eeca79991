package model

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

const maxIndexes = 16

// IndexOrderBytes is the number of leading bytes of a value that determine its order in an index.
const IndexOrderBytes = 256

// Index is an index of a kind's entities.
type Index struct {
	Name     string
	Revision uint32
	// Value computes an entity's value from its state.
	Value func(state proto.Message) string
	field string // set by AddFieldIndex
}

// AddIndex adds an index.
func (d *Definition) AddIndex(i Index) {
	d.MustBeOpen("index %q", i.Name)
	at, twice := slices.BinarySearch(d.Indexes(), i.Name)
	switch {
	case !ValidName(i.Name):
		d.Wrong("the name of index %q must be 1 to 64 letters, digits, '-', '_' or '.'", i.Name)
	case twice:
		d.Wrong("index %q is defined twice", i.Name)
	case i.Value == nil:
		d.Wrong("the function or an option of index %q is nil", i.Name)
	case len(d.indexes) == maxIndexes:
		d.Wrong("index %q exceeds the limit: a kind has at most %d", i.Name, maxIndexes)
	default:
		d.indexes = slices.Insert(d.indexes, at, i)
	}
}

// AddFieldIndex adds an index on a field of the state, such as "address.city".
func (d *Definition) AddFieldIndex(name, field string) {
	if d.state == nil {
		return // NewRegistry reports this
	}
	var path []protoreflect.FieldDescriptor
	var numbers []byte
	in := d.state.Descriptor()
	for part := range strings.SplitSeq(field, ".") {
		var f protoreflect.FieldDescriptor
		if in != nil {
			f = in.Fields().ByName(protoreflect.Name(part))
		}
		if f == nil || f.Cardinality() == protoreflect.Repeated {
			d.Wrong("index %q: the state has no singular field %q", name, field)
			return
		}
		if fieldtype.Of(f).IsJSON() {
			d.Wrong("index %q: the field %q holds JSON, which cannot be indexed: copy the value to a field of its own", name, part)
			return
		}
		path, numbers, in = append(path, f), protowire.AppendVarint(numbers, uint64(f.Number())), f.Message()
	}
	last := path[len(path)-1]
	class := fieldtype.KeyClassOf(last)
	if class != 0 {
		d.KeyedIndexes[name], numbers = last, append(append(numbers, 0, byte(class)), fieldtype.IndexDeclarations(path)...)
	} else if last.Kind() != protoreflect.StringKind {
		d.Wrong("index %q: the field %q must be a string, an enum, a number or a timestamp", name, field)
		return
	}
	d.AddIndex(Index{Name: name, Revision: crc32.ChecksumIEEE(numbers), field: field, Value: func(state proto.Message) string {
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
	}})
}

func (i Index) of(state proto.Message) (value string, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the function of index %q panicked: %v", i.Name, p)
		}
	}()
	if state == nil {
		return "", fmt.Errorf("index %q has no state to read", i.Name)
	}
	if i.field == "" {
		state = fieldtype.Normalized(state)
	}
	value = i.Value(state)
	if !utf8.ValidString(value) {
		return "", fmt.Errorf("the value for index %q is not UTF-8", i.Name)
	}
	return IndexValue(value), nil
}

// IndexValue returns a value in the form that an index stores. The end of a long value is replaced by a hash,
// so that values of any length can be looked up.
func IndexValue(value string) string {
	if len(value) <= IndexOrderBytes {
		return value
	}
	end := IndexOrderBytes
	for end < len(value) && !utf8.RuneStart(value[end]) {
		end++
	}
	return fmt.Sprintf("%s…%.16x", value[:end], sha256.Sum256([]byte(value)))
}

// Indexes returns the names of the kind's indexes, sorted.
func (d *Definition) Indexes() (names []string) {
	for _, i := range d.indexes {
		names = append(names, i.Name)
	}
	return names
}

// IndexRevision returns the revision of an index. If the index does not exist, the error is INVALID and lists
// the kind's indexes.
func (d *Definition) IndexRevision(name string) (uint32, error) {
	for _, i := range d.indexes {
		if i.Name == name {
			return i.Revision, nil
		}
	}
	if len(d.indexes) == 0 {
		return 0, Errorf(Invalid, "kind %q has no index: declare one with entity.Index", d.name)
	}
	return 0, Errorf(Invalid, "kind %q has no index %.64q; it has: %s", d.name, name, strings.Join(d.Indexes(), ", "))
}

// Indexed returns the index values of a state as an encoded writ.record.v1.Indexed, which also lists the
// index functions that failed. The returned error says why they failed. Pass nil for a state that cannot be
// decoded.
func (d *Definition) Indexed(state proto.Message) (encoded []byte, failures error) {
	for _, i := range d.indexes {
		value, err := i.of(state)
		one := protowire.AppendString(protowire.AppendTag(make([]byte, 0, 128), 1, protowire.BytesType), i.Name)
		if i.Revision != 0 {
			one = protowire.AppendVarint(protowire.AppendTag(one, 2, protowire.VarintType), uint64(i.Revision))
		}
		if value != "" {
			one = protowire.AppendString(protowire.AppendTag(one, 3, protowire.BytesType), value)
		}
		if err != nil {
			one = protowire.AppendVarint(protowire.AppendTag(one, 4, protowire.VarintType), 1)
			failures = errors.Join(failures, err)
		}
		encoded = protowire.AppendBytes(protowire.AppendTag(encoded, 1, protowire.BytesType), one)
	}
	return encoded, failures
}
