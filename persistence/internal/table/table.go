// Package table encodes and reads sorted tables. A table is an immutable list of entries in key order, and fills one
// extent of a shard file:
//
//	data blocks   the entries (block.go)
//	index         a block with one entry for each data block: an upper bound of its keys, and its position
//	filter        a Ribbon filter of the keys, and of their groups
//
// Each part is compressed if that pays, and has a checksum (section.go). A lookup tests the filter, searches the
// index, and reads one data block. The first two are usually in a [Cache].
//
// A group is a prefix that several keys share, such as the name of an entity. The filter can rule out a whole group,
// so that a cursor need not read a table that has none of its keys.
//
// Like bbolt, the readers of this package panic if the file is corrupt. Callers must recover.
package table

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/extent"
	"writ/persistence/internal/ribbon"
)

// Kind says what an entry's value is.
type Kind uint8

const (
	// Tombstone marks a deleted key, and has no value.
	Tombstone Kind = iota
	// Inline is an ordinary value.
	Inline
	// Reference locates a value that is stored elsewhere.
	Reference
)

// Table describes a table. It is safe for concurrent use.
type Table struct {
	Extent *extent.Extent
	// First and Last are the lowest and the highest key.
	First, Last string
	// IndexAt, FilterAt and Size are the ends of the three parts.
	IndexAt, FilterAt, Size int

	index, filter slot
	// requested is the end of what a lookup has last requested from the disk.
	requested atomic.Int64
}

// Format holds the choices that differ between tables.
type Format struct {
	// BlockSize is the size at which a data block ends, before compression.
	BlockSize int
	// Group returns the length of a key's group, or 0 if it is in none.
	Group func(key string) int
}

// bandHashes is the number of hashes in each band of a filter, which then takes 1.8 bytes for each.
const bandHashes = 57

// KeyProbe returns what a filter needs to rule out a key.
func KeyProbe(key string) ribbon.Probe { return ribbon.ProbeOf(xxhash.Sum64String(key)) }

// GroupProbe returns what a filter needs to rule out all keys of a group.
func GroupProbe(group string) ribbon.Probe { return ribbon.ProbeOf(^xxhash.Sum64String(group)) }
