package shardfile

import (
	"io"
	"math"
	"os"

	"writ/internal/base/format/former"
	"writ/internal/base/platform/system"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/inplace"
	"writ/persistence/internal/legacy/keyindex"
	"writ/persistence/internal/legacy/packed"
	"writ/persistence/internal/legacy/plain"
)

// This file joins the layouts of formats 1 to 8 to the rest of the package.

// layoutFor returns the layout with which a file without content stores a batch of the given format. An empty file is
// a plain one until then.
func (f *File) layoutFor(shardFormat uint32) (_ layout.Layout, isPlain bool) {
	switch {
	case shardFormat >= former.Runs:
		return f.newRuns(), false
	case shardFormat >= former.Blocks:
		return packed.New(f.db, f.packedOptions()), false
	}
	return f.content, true
}

func (f *File) packedOptions() packed.Options {
	return packed.Options{FilterBytes: f.options.CacheBytes, PageCacheBytes: f.options.PageCacheBytes}
}

// Outdated reports whether the file holds data in an older layout than that of the given format. Only a compaction
// can convert it.
func (f *File) Outdated(shardFormat uint32) bool {
	switch f.content.(type) {
	case *plain.File:
		return !f.empty && shardFormat >= former.Blocks
	case *packed.File:
		return shardFormat >= former.Runs
	}
	return false
}

// openPages opens a file so that its pages can be checked. It undoes an unfinished write in place.
func (c *checked) openPages(f io.ReaderAt) (pages *boltcheck.File, err error) {
	pages, rewound, err := inplace.OpenPages(f, c.length)
	if rewound {
		c.rewound = pages
	}
	return pages, err
}

// checkFormer checks a file that does not hold runs, apart from its list of free pages.
func (c *checked) checkFormer(pages *boltcheck.File) (err error) {
	if _, ok := c.takeEntry(packed.MarkerKey); !ok {
		c.verified, c.isPlain = true, true
		filters, err := plain.Verify(pages, c.length, c.meta, &c.recount)
		c.open = func(f *File) layout.Layout { return plain.Open(f.db, c.meta, filters) }
		return err
	}
	c.open = func(f *File) layout.Layout { return packed.Open(f.db, c.meta, f.packedOptions()) }
	if !c.verified {
		return packed.CheckBranches(pages)
	}
	return packed.Verify(pages, c.meta, &c.recount)
}

// copyPages copies a file of a former layout byte by byte.
func copyPages(from *image, to *os.File) error {
	const syncBytes = 16 << 20
	buf := make([]byte, min(from.size, 1<<20))
	for at := int64(0); at < from.size; at += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), from.size-at)]
		if _, err := from.ReadAt(buf, at); err != nil {
			return from.explain(blame(from.path, "cannot be read", err, nil))
		}
		if _, err := to.WriteAt(buf, at); err != nil {
			return err
		}
		if at > 0 && at%syncBytes == 0 {
			if err := system.SyncAndEvict(to); err != nil {
				return err
			}
		}
	}
	return nil
}

// PrepareExpiry calls [inplace.Layout.PrepareExpiry], if the file has such a layout.
func (f *File) PrepareExpiry(expired uint64) {
	if content, ok := f.content.(inplace.Layout); ok && !f.empty {
		content.PrepareExpiry(expired)
	}
}

// OutgrowsMap reports whether a packed file has grown enough that it should be reopened with a larger memory
// map. Otherwise, once the file fills the map, bbolt would remap it for each further GiB. Each remap blocks
// Apply until every long-running read (see [Scan]) has ended.
func (f *File) OutgrowsMap() bool {
	_, isPacked := f.content.(*packed.File)
	return isPacked && mapFor(f.path, f.options) > 2*f.MapSize
}

// MayFillMap reports whether a file of a former layout must be reopened before it stores changes of the given size.
// Its scans hold two read transactions, and can deadlock with bbolt if that enlarges the map. This concerns small maps.
func (f *File) MayFillMap(levelBytes int64) bool {
	_, isFormer := f.content.(inplace.Layout)
	return isFormer && f.mapNeeded(levelBytes) > f.db.MapSize
}

// mapNeeded returns a map size that a write certainly does not fill, or 0 on a 32-bit system, which has none to spare.
func (f *File) mapNeeded(levelBytes int64) int {
	if size := 2*f.pages.total + 4*levelBytes; size <= math.MaxInt>>16 {
		return int(size)
	}
	return 0
}

// RewrittenBytes returns how much of a packed file may have been rewritten since it was opened. bbolt remembers
// each such page in about 24 bytes of heap, until the file is reopened.
func (f *File) RewrittenBytes() int64 {
	if content, ok := f.content.(*packed.File); ok {
		return content.Rewritten
	}
	return 0
}

// HasReaders reports whether a view of a packed file is open. It closes the idle ones first.
func (f *File) HasReaders() bool {
	f.views.drain()
	return f.db.Bolt.Stats().OpenTxN > 0
}

// Reopen closes a file of a former layout, and opens it with a memory map that fits its size and changes of the given
// size. The caller must ensure that nothing reads the file meanwhile.
func (f *File) Reopen(levelBytes int64) (*File, error) {
	content, ok := f.content.(inplace.Layout)
	if !ok {
		return f, nil
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	options := f.options
	options.MapSize = max(mapFor(f.path, options), 2*f.mapNeeded(levelBytes))
	next, err := openBolt(f.path, options, noCheck)
	if err != nil {
		return nil, err
	}
	next.options, next.cache, next.pages, next.empty = f.options, f.cache, f.pages, f.empty
	next.content = content.Reopened(next.db)
	return next, nil
}

// KeyIndex returns the index of a key generation if the file is packed and has such keys, or else nil. A cursor does
// not see those keys. [View.ReadOutcomes] and [View.PackedKeysOf] do.
func (f *File) KeyIndex(generation uint64) *keyindex.Index {
	if content, ok := f.content.(*packed.File); ok {
		return content.Index(generation)
	}
	return nil
}

// Packed reports whether the file has the layout of formats 4 to 8.
func (f *File) Packed() bool {
	_, ok := f.content.(*packed.File)
	return ok
}

// PackedKeysOf visits one entity's KeyRecords in one key generation of a packed file. It returns false if the
// visitor has stopped the iteration.
func (v *View) PackedKeysOf(generation uint64, name []byte, visit func(record []byte) bool) bool {
	r, ok := v.reader.(*packed.Reader)
	return !ok || r.KeysOf(generation, name, visit)
}

// ReadOutcomes visits the idempotency keys, with their outcomes, in the nth block of a key generation of a packed file.
func (v *View) ReadOutcomes(generation uint64, n uint32, visit keyindex.Visitor) {
	if r, ok := v.reader.(*packed.Reader); ok {
		r.ReadOutcomes(generation, n, visit)
	}
}
