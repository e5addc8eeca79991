package table

import (
	"encoding/binary"

	"github.com/klauspost/compress/s2"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/ribbon"
)

const (
	// A block with fewer than minBlockEntries entries may grow to maxBlockGrowth times its usual size. That keeps the
	// index of larger values small, and a disk reads such a block with one operation too.
	minBlockEntries = 8
	maxBlockGrowth  = 4
	// maxHashes limits the hashes in a filter, so that a filter that is not cached is still a small read.
	maxHashes = 16 << 10
	// A block is stored compressed if that saves at least one part in minSaving. After a block that saves less,
	// skippedBlocks are stored without trying.
	minSaving     = 8
	skippedBlocks = 7
)

// Builder encodes one table after the other.
type Builder struct {
	format Format
	table  *Table // nil between two tables
	data   []byte

	block, index blockBuilder
	probes       []ribbon.Probe
	group        []byte // of the previous key
	skip         int    // blocks to store without trying to compress them
	scratch      []byte
}

// Open reports whether a table has been begun and not finished.
func (b *Builder) Open() bool { return b.table != nil }

// Begin begins a table for the extent with the given ID. The capacity is a guess at its size.
func (b *Builder) Begin(format Format, id uint64, capacity int) {
	b.format = format
	b.table = &Table{Extent: &extent.Extent{ID: id}}
	b.data = make([]byte, 0, capacity)
	b.probes = b.probes[:0]
	b.group = b.group[:0]
}

// Fits reports whether the table can take another entry and stay within a size.
func (b *Builder) Fits(key, value []byte, maxSize int) bool {
	// The key may also be needed in the index twice: for the end of the current block, and of its own.
	entry := 3*(len(key)+maxEntryOverhead) + len(value)
	parts := b.block.size() + b.index.size() + ribbon.Size(len(b.probes)+2, bandHashes) + 4*TrailerSize
	return len(b.probes) < maxHashes && len(b.data)+parts+entry <= maxSize
}

// Add appends an entry, whose key must be higher than the previous one. It copies its arguments.
func (b *Builder) Add(key, value []byte, kind Kind) {
	if len(b.probes) == 0 {
		b.table.First = string(key)
	}
	if b.blockFull() {
		b.endBlock(separator(b.block.lastKey, key))
	}
	b.block.add(key, value, kind)
	name := codec.Borrow(key)
	b.probes = append(b.probes, KeyProbe(name))
	if group := name[:b.format.Group(name)]; group != "" && group != string(b.group) {
		b.probes = append(b.probes, GroupProbe(group))
		b.group = append(b.group[:0], group...)
	}
}

func (b *Builder) blockFull() bool {
	size := len(b.block.entries)
	if b.block.count < minBlockEntries {
		return size >= maxBlockGrowth*b.format.BlockSize
	}
	return size >= b.format.BlockSize
}

// separator returns a short key with last ≤ key < next.
func separator(last, next []byte) []byte {
	if n := commonPrefix(last, next) + 1; n < len(next) {
		return next[:n]
	}
	return last
}

// endBlock stores the current data block, and adds it to the index under an upper bound of its keys.
func (b *Builder) endBlock(bound []byte) {
	at := len(b.data)
	content, encoding := b.compress(b.block.finish())
	b.data = appendSection(b.data, b.table.Extent.ID, content, encoding)
	b.scratch = binary.AppendUvarint(b.scratch[:0], uint64(at))
	b.scratch = binary.AppendUvarint(b.scratch, uint64(len(b.data)-at))
	b.index.add(bound, b.scratch, Inline)
}

func (b *Builder) compress(block []byte) (content []byte, encoding byte) {
	if b.skip > 0 {
		b.skip--
		return block, uncompressed
	}
	b.scratch = s2.Encode(b.scratch[:cap(b.scratch)], block)
	if !CompressionPays(len(block), len(b.scratch)) {
		b.skip = skippedBlocks
		return block, uncompressed
	}
	return b.scratch, compressed
}

// Finish ends a table that has at least one entry, and returns it with the content of its extent. The table's index
// and filter go into the cache.
func (b *Builder) Finish(cache *Cache) (*Table, []byte) {
	t := b.table
	t.Last = string(b.block.lastKey)
	b.endBlock(b.block.lastKey)
	t.IndexAt = len(b.data)
	index := codec.Clone(b.index.finish())
	b.data = AppendSection(b.data, t.Extent.ID, index)
	t.FilterAt = len(b.data)
	filter := ribbon.Build(len(b.probes), bandHashes, func(i int) ribbon.Probe { return b.probes[i] })
	b.data = AppendSection(b.data, t.Extent.ID, filter)
	t.Size = len(b.data)
	cache.fill(&t.index, index)
	cache.fill(&t.filter, filter)
	b.table = nil
	return t, b.data
}
