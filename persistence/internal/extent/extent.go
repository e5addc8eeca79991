// Package extent stores large, immutable byte strings in a bbolt file, so that they can be read by offset.
//
// An extent is the only value of a bbolt bucket. bbolt writes such a value to consecutive pages, and never moves
// it. Beside each extent lies a small descriptor, which can be replaced:
//
//	extents/ID d      the extent's size, and what its owner has to say about it
//	extents/ID x/x    the extent
//
// Descriptors have no checksums of their own. The caller stores the sum of their hashes, which also detects a
// missing one. The content of an extent is the caller's to verify.
package extent

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
)

const (
	bucketName    = "extents"
	descriptorTag = 'd'
	contentTag    = 'x'
	valueKey      = "x"

	// sizeClasses is the number of different sizes that large extents have between one power of two and the next.
	// With few sizes, a new extent usually fits exactly where an old one was.
	sizeClasses = 16
)

// Extent locates one extent. Its ID is never used again in the same file.
type Extent struct {
	ID uint64
	// At is the offset of the content in the file. It is set when the extent is committed.
	At int64
	// Size is the size of the content with its padding.
	Size int

	hash uint64 // of the stored descriptor
}

// HeadSize is the number of bytes that bbolt stores in front of an extent.
func HeadSize() int { return boltcheck.LoneValueOffset(len(valueKey)) }

// CheckHead checks the HeadSize bytes in front of the extent. bbolt relies on them when it frees the pages.
func (e *Extent) CheckHead(head []byte, pageSize int) error {
	return boltcheck.CheckLoneValue(head, e.page(pageSize), pageSize, []byte(valueKey), e.Size)
}

func (e *Extent) page(pageSize int) uint64 { return uint64(e.At) / uint64(pageSize) }

func (e *Extent) place(page uint64, pageSize int) {
	e.At = int64(page)*int64(pageSize) + int64(HeadSize())
}

func pagesFor(size, pageSize int) int { return (HeadSize() + size + pageSize - 1) / pageSize }

// paddedSize returns the size with which content fills the pages of its size class. That is always too large for
// bbolt to store the bucket inside its parent.
func paddedSize(size, pageSize int) int {
	pages := pagesFor(size, pageSize)
	step := max(1, 1<<(bits.Len(uint(pages))-1)/sizeClasses)
	return (pages+step-1)/step*step*pageSize - HeadSize()
}

func key(id uint64, tag byte) []byte { return append(codec.AppendNumber(nil, id), tag) }

func encodeDescriptor(size int, descriptor []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(size)), descriptor...)
}

func descriptorHash(id uint64, stored []byte) uint64 {
	return xxhash.Sum64(append(codec.AppendNumber(nil, id), stored...))
}
