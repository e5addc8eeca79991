package entity

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// IndexOrderBytes is the number of leading bytes of a value that determine its order in an index.
const IndexOrderBytes = model.IndexOrderBytes

// Index lets clients find the kind's entities by a value, or by a range of values in bytewise order. The
// function "value" computes an entity's value from its state, as a UTF-8 string; "" leaves the entity out of
// the index. The function runs whenever a state is stored. It must depend on the state alone and not change
// it. If the function panics, the command still takes effect, and queries report that the index is
// incomplete.
//
// Existing entities are indexed in the background. When the function changes,
// give it a new [Revision].
func Index[S proto.Message](k *Kind[S], name string, value func(S) string, options ...IndexOption) {
	i := model.Index{Name: name}
	if value != nil && !slices.ContainsFunc(options, func(o IndexOption) bool { return o == nil }) {
		i.Value = func(state proto.Message) string { return value(state.(S)) }
		for _, o := range options {
			o(&i)
		}
	}
	k.def.AddIndex(i)
}

// IndexOption configures an index that is defined with [Index].
type IndexOption func(*model.Index)

// Revision sets the version of an index function; the default is 0. Changing it
// rebuilds the index, and no query sees values of the old function.
func Revision(n uint32) IndexOption { return func(i *model.Index) { i.Revision = n } }

// IndexField is like [Index], but the indexed value is a field of the state, such as "owner" or
// "address.city". Unlike Index, it also works in a kind that runs in a worker. It needs no [Revision],
// because the index is rebuilt automatically if you change which field it uses.
//
// The field is a string, an enum, a number or a timestamp. Entities are sorted by its value, and an enum by
// its number. The index leaves out an entity whose string is empty, or whose optional field is not set. A string
// with a declared type is indexed as handlers see it, and a decimal is sorted as a number.
func IndexField[S proto.Message](k *Kind[S], name, field string) { k.def.AddFieldIndex(name, field) }
