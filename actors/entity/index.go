package entity

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
)

const (
	maxIndexes = 16
	// IndexOrderBytes is the number of leading bytes of a value that determine its order in an index.
	IndexOrderBytes = 256
)

// Index lets clients find the kind's entities by a value, or by a range of values in bytewise order. The
// function "value" computes an entity's value from its state, as a UTF-8 string; "" leaves the entity out of
// the index. The function runs whenever a state is stored. It must depend on the state alone and not change
// it. If the function panics, the command still takes effect, and queries report that the index is
// incomplete.
//
// Existing entities are indexed in the background. When the function changes,
// give it a new [Revision].
func Index[S proto.Message](k *Kind[S], name string, value func(S) string, options ...IndexOption) {
	d := k.def
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: index %q is defined after kind %q was registered: define all of a kind before NewRegistry", name, d.name))
	}
	at, twice := slices.BinarySearch(d.Indexes(), name)
	switch {
	case !validKindName(name):
		d.wrong("the name of index %q must be 1 to 64 letters, digits, '-', '_' or '.'", name)
	case twice:
		d.wrong("index %q is defined twice", name)
	case value == nil || slices.ContainsFunc(options, func(o IndexOption) bool { return o == nil }):
		d.wrong("the function or an option of index %q is nil", name)
	case len(d.indexes) == maxIndexes:
		d.wrong("index %q exceeds the limit: a kind has at most %d", name, maxIndexes)
	default:
		i := index{name: name, value: func(state proto.Message) string { return value(state.(S)) }}
		for _, o := range options {
			o(&i)
		}
		d.indexes = slices.Insert(d.indexes, at, i)
	}
}

// IndexOption configures an index that is defined with [Index].
type IndexOption func(*index)

// Revision sets the version of an index function; the default is 0. Changing it
// rebuilds the index, and no query sees values of the old function.
func Revision(n uint32) IndexOption { return func(i *index) { i.revision = n } }

type index struct {
	name     string
	revision uint32
	value    func(proto.Message) string
	field    string // set by IndexField
}

func (i index) of(state proto.Message) (value string, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the function of index %q panicked: %v", i.name, p)
		}
	}()
	if state == nil {
		return "", fmt.Errorf("index %q has no state to read", i.name)
	}
	if i.field == "" {
		state = fieldtype.Normalized(state)
	}
	value = i.value(state)
	if !utf8.ValidString(value) {
		return "", fmt.Errorf("the value for index %q is not UTF-8", i.name)
	}
	return IndexValue(value), nil
}

// IndexValue returns a value in the form that an index stores. The end of a long value is replaced by a hash,
// so that values of any length can be looked up.
//
// Deprecated: Only Writ's runtime uses this.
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
		names = append(names, i.name)
	}
	return names
}

// IndexRevision returns the revision of an index. If the index does not exist, the error is INVALID and lists
// the kind's indexes.
func (d *Definition) IndexRevision(name string) (uint32, error) {
	for _, i := range d.indexes {
		if i.name == name {
			return i.revision, nil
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
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Indexed(state proto.Message) (encoded []byte, failures error) {
	for _, i := range d.indexes {
		value, err := i.of(state)
		one := protowire.AppendString(protowire.AppendTag(make([]byte, 0, 128), 1, protowire.BytesType), i.name)
		if i.revision != 0 {
			one = protowire.AppendVarint(protowire.AppendTag(one, 2, protowire.VarintType), uint64(i.revision))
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
