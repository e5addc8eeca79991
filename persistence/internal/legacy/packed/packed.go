// Package packed is the layout of formats 4 to 8. Pairs are stored in checksummed blocks (package block), and
// idempotency keys in appended blocks with sorted indexes (package keyindex). From format 5 on, the file also has
// buckets for the chunks of large values, and garbage (sweep.go).
package packed

import (
	"writ/internal/base/format/former"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/inplace"
	"writ/persistence/internal/legacy/keyindex"
)

// MarkerKey is the entry of the meta bucket that identifies this layout.
const MarkerKey = "packed"

// The stats bucket holds the entity counts for each tenant and kind (see package indexstats).
const (
	statsName = "stats"
	statsSeed = 1 << 7
)

// Options configure a file.
type Options struct {
	// FilterBytes returns the memory limit for the filters of idempotency keys.
	FilterBytes func() int64
	// PageCacheBytes returns the file size above which new outcomes are dropped from the page cache.
	PageCacheBytes func() int64
}

// File is an [inplace.Layout].
type File struct {
	inplace.File
	options Options
	keys    *keyindex.Set
	// created is false until the first write has given an empty file this layout.
	created bool
	// garbage is true if the file holds data that Sweep has yet to delete: expired idempotency keys, or the
	// chunks of discarded large values.
	garbage bool
}

// New returns the layout for a file without content. The first write converts the file.
func New(db layout.DB, options Options) *File {
	return &File{File: inplace.NewFile(db, 0, 0), options: options, keys: keyindex.NewSet(options.FilterBytes)}
}

// Open returns the layout of a checked file. It panics if the file is corrupt.
func Open(db layout.DB, meta *layout.Meta, options Options) *File {
	f := New(db, options)
	f.created = true
	f.Format = meta.Header.Format
	f.Expired = meta.Header.ExpiredGeneration
	r := inplace.Reader{DB: db.Bolt}
	defer r.Close()
	for _, g := range meta.Summaries() {
		f.keys.Load(r.Idem(), g.Number, meta.Generations[g.Number])
	}
	f.garbage = block.HasGarbage(r.Root()) || len(inplace.ExpiredGenerations(r.Root(), f.Expired)) > 0
	return f
}

// Reopened implements [inplace.Layout].
func (f *File) Reopened(db layout.DB) inplace.Layout {
	next := *f
	next.DB = db
	next.Rewritten = 0
	return &next
}

// sweeps reports whether writes leave expired keys and old values for Sweep to delete.
func (f *File) sweeps() bool { return f.Format >= former.Chunks }

// PrepareExpiry implements [inplace.Layout].
func (f *File) PrepareExpiry(expired uint64) {
	if !f.sweeps() {
		f.File.PrepareExpiry(expired)
	}
}

// Index returns the index of a key generation, or nil if the file holds none of its keys.
func (f *File) Index(generation uint64) *keyindex.Index { return f.keys.Index(generation) }

// Keys implements [layout.Layout].
func (f *File) Keys() map[uint64]layout.KeyCount {
	keys := map[uint64]layout.KeyCount{}
	for _, x := range f.keys.All() {
		keys[x.Generation] = layout.KeyCount{Keys: x.Keys, Hash: x.Hash}
	}
	return keys
}

// Status implements [layout.Layout].
func (f *File) Status() layout.Status {
	return layout.Status{Garbage: f.garbage, Memory: f.keys.FilterBytes(), Scattered: f.Written}
}
