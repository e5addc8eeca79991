package table

import (
	"errors"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/ribbon"
)

// OpenVerified is like [Cursor.Open] for a table whose whole content the caller has read. It first checks every part
// of the table, and that the index and the filter lead to each of its keys.
func (c *Cursor) OpenVerified(t *Table, groupOf func(key string) int, content []byte) {
	section := func(from, to int) []byte { return OpenSection(t.Extent.ID, from, content[from:to]) }
	index := section(t.IndexAt, t.FilterAt)
	filter := ribbon.Filter(section(t.FilterAt, t.Size))
	var last, bound []byte // of the previous entry, and of the previous block
	end := 0
	for c.index.open(index); c.index.advance(); bound = append(bound[:0], c.index.Key...) {
		at, size := position(c.index.Value)
		if at != end {
			panic(errors.New("the index of a table leaves a gap"))
		}
		end += size
		for c.block.open(section(at, end)); c.block.advance(); last = append(last[:0], c.Key...) {
			key := codec.Borrow(c.Key)
			ascends := key > string(last) && key > string(bound)
			if !ascends || key < t.First || key > string(c.index.Key) {
				panic(errors.New("the keys of a table are out of order"))
			}
			group := key[:groupOf(key)]
			if !filter.MayHold(KeyProbe(key)) || group != "" && !filter.MayHold(GroupProbe(group)) {
				panic(errors.New("the filter of a table lacks a key"))
			}
		}
	}
	if end != t.IndexAt || string(last) != t.Last {
		panic(errors.New("a table does not end as its descriptor says"))
	}
	c.open(t, index, content)
}
