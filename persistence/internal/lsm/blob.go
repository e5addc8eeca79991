package lsm

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/klauspost/compress/s2"

	"writ/persistence/internal/extent"
	"writ/persistence/internal/table"
)

// A large value is stored in a blob, which is an extent with nothing but such values. Merges then move only the
// references. A value is cut into sections, so that a part of it can be read and verified.
const (
	sectionSize = 4 << 10
	// compressedSection replaces sectionSize for a compressed value, because small sections compress badly.
	compressedSection = 64 << 10
	// A merge moves the values out of a blob if at least one part in maxBlobWaste of it is unused. That is less
	// than maxWaste, so a merge of the whole tree leaves less waste than starts one.
	maxBlobWaste = 5
)

var errReference = errors.New("a reference to a large value is invalid")

type blob struct {
	extent *extent.Extent
	tree   treeID
	// size counts the bytes of all values after compression, and used of those that an entry refers to.
	size, used int64
	// saved is by how much compression has shrunk the used values.
	saved int64
}

func (b blob) sparse() bool { return (b.size-b.used)*maxBlobWaste >= b.size }

// reference locates a value in a blob.
type reference struct {
	hash     uint64 // of the key-value pair
	blob     uint64
	at, size int64
	// sections lists the sizes of a compressed value's sections. It is empty for any other value.
	sections decoder
}

func (r reference) append(to []byte) []byte {
	to = appendNumbers(binary.LittleEndian.AppendUint64(to, r.hash), r.blob, uint64(r.at), uint64(r.size))
	return append(to, r.sections...)
}

func parseReference(b []byte) reference {
	d := decoder(b[8:])
	r := reference{hash: binary.LittleEndian.Uint64(b), blob: d.number(), at: d.size(), size: d.size()}
	r.sections = d
	return r
}

func (r reference) compressed() bool { return len(r.sections) > 0 }

// sectionSize returns the size of the value's sections before compression.
func (r reference) sectionSize() int64 {
	if r.compressed() {
		return compressedSection
	}
	return sectionSize
}

// sectionsTo returns the number of sections that hold the bytes before an offset in the value.
func (r reference) sectionsTo(offset int64) int64 {
	return (offset + r.sectionSize() - 1) / r.sectionSize()
}

// contentOf returns the stored size of the value's first sections, without their trailers.
func (r reference) contentOf(sections int64) (size int64) {
	if !r.compressed() {
		return min(sections*sectionSize, r.size)
	}
	for range sections {
		size += r.sections.size()
	}
	return size
}

// stored returns the size of the value after compression.
func (r reference) stored() int64 { return r.contentOf(r.sectionsTo(r.size)) }

// offsetOf returns where a section begins in the blob.
func (r reference) offsetOf(section int64) int {
	return int(r.at + r.contentOf(section) + section*table.TrailerSize)
}

// end returns where the value ends in the blob.
func (r reference) end() int { return r.offsetOf(r.sectionsTo(r.size)) }

// compressor compresses one value after the other.
type compressor struct{ content, sections, scratch []byte }

// compress returns the content of a value's sections, and reference.sections. Both are valid until the next call.
func (c *compressor) compress(value []byte) (content []byte, sections decoder) {
	c.content = c.content[:0]
	c.sections = c.sections[:0]
	for section := range slices.Chunk(value, compressedSection) {
		c.scratch = s2.Encode(c.scratch[:cap(c.scratch)], section)
		c.content = append(c.content, c.scratch...)
		c.sections = appendNumbers(c.sections, uint64(len(c.scratch)))
	}
	if !table.CompressionPays(len(value), len(c.content)) {
		return value, nil
	}
	return c.content, c.sections
}

// appendValue appends the sections of a value to its blob.
func appendValue(to []byte, r reference, content []byte) []byte {
	appendSection := table.AppendSection
	if r.compressed() {
		appendSection = table.AppendCompressed
	}
	for i := range r.sectionsTo(r.size) {
		to = appendSection(to, r.blob, content[r.contentOf(i):r.contentOf(i+1)])
	}
	return to
}

func (v *version) blobOf(r reference) blob {
	b, ok := v.blobs.Get(r.blob)
	if !ok || r.end() > b.extent.Size {
		panic(errReference)
	}
	return b
}

// load returns the bytes of a value between two offsets.
func (v *version) load(reader *table.Reader, r reference, from, to int64) []byte {
	if from == to {
		return nil
	}
	first, end := from/r.sectionSize(), r.sectionsTo(to)
	start := first * r.sectionSize()
	base := r.offsetOf(first)
	stored := reader.ReadInBulk(v.blobOf(r).extent, base, r.offsetOf(end)-base)
	value := stored[:0] // each section moves towards the start, over the trailers before it
	if r.compressed() {
		value = make([]byte, 0, min(r.size, end*compressedSection)-start)
	}
	for i := first; i < end; i++ {
		at := r.offsetOf(i)
		value = append(value, table.OpenSection(r.blob, at, stored[at-base:r.offsetOf(i+1)-base])...)
	}
	reader.BytesRead += len(value)
	return value[from-start : to-start : to-start]
}

// entrySize returns the size of an entry's key and whole value.
func entrySize(e *table.Entry) int64 {
	if e.Kind == table.Reference {
		return int64(len(e.Key)) + parseReference(e.Value).size
	}
	return int64(len(e.Key) + len(e.Value))
}
