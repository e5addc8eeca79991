package lsm

import (
	"encoding/binary"
	"errors"
	"slices"

	"writ/persistence/internal/extent"
	"writ/persistence/internal/table"
)

// A large value is stored in a blob, which is an extent with nothing but such values. Merges then move only the
// references. A value is cut into sections, so that a part of it can be read and verified.
const (
	sectionSize = 4 << 10
	// A merge moves the values out of a blob if at least one part in maxBlobWaste of it is unused. That is less
	// than maxWaste, so a merge of the whole tree leaves less waste than starts one.
	maxBlobWaste = 5
)

var errReference = errors.New("a reference to a large value is invalid")

type blob struct {
	extent *extent.Extent
	tree   treeID
	// size counts the bytes of all values, and used of those that an entry refers to.
	size, used int64
}

func (b blob) sparse() bool { return (b.size-b.used)*maxBlobWaste >= b.size }

// reference locates a value in a blob.
type reference struct {
	hash     uint64 // of the key-value pair
	blob     uint64
	at, size int64
}

func (r reference) append(to []byte) []byte {
	return appendNumbers(binary.LittleEndian.AppendUint64(to, r.hash), r.blob, uint64(r.at), uint64(r.size))
}

func parseReference(b []byte) reference {
	d := decoder(b[8:])
	return reference{hash: binary.LittleEndian.Uint64(b), blob: d.number(), at: d.size(), size: d.size()}
}

// storedSize returns the bytes that a value takes in a blob.
func storedSize(size int64) int64 { return size + (size+sectionSize-1)/sectionSize*table.TrailerSize }

func appendValue(content []byte, id uint64, value []byte) []byte {
	for section := range slices.Chunk(value, sectionSize) {
		content = table.AppendSection(content, id, section)
	}
	return content
}

func (v *version) blobOf(r reference) blob {
	b, ok := v.blobs.Get(r.blob)
	if !ok || r.at+storedSize(r.size) > int64(b.extent.Size) {
		panic(errReference)
	}
	return b
}

// load returns the bytes of a value between two offsets.
func (v *version) load(reader *table.Reader, r reference, from, to int64) []byte {
	if from == to {
		return nil
	}
	start := from / sectionSize * sectionSize
	end := min(r.size, (to+sectionSize-1)/sectionSize*sectionSize)
	at := int(r.at + storedSize(start))
	stored := reader.ReadInBulk(v.blobOf(r).extent, at, int(storedSize(end-start)))
	reader.BytesRead += len(stored)
	value := stored[:0] // each section moves towards the start, over the trailers before it
	for section := range slices.Chunk(stored, sectionSize+table.TrailerSize) {
		value = append(value, table.OpenSection(r.blob, at, section)...)
		at += len(section)
	}
	return value[from-start : to-start : to-start]
}

// entrySize returns the size of an entry's key and whole value.
func entrySize(e *table.Entry) int64 {
	if e.Kind == table.Reference {
		return int64(len(e.Key)) + parseReference(e.Value).size
	}
	return int64(len(e.Key) + len(e.Value))
}
