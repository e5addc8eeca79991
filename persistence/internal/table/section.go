package table

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/klauspost/compress/s2"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/ribbon"
)

// A section is the unit in which an extent is verified. Its content is followed by a byte that says whether it is
// compressed, and a CRC-32C. The checksum also covers the extent's ID and the section's offset, so it detects old data
// that a lost write has left in the same place.
const (
	// TrailerSize is the number of bytes that follow the content of a section.
	TrailerSize = 1 + 4

	uncompressed = 0
	compressed   = 1
)

var (
	errChecksum  = errors.New("a block does not match its checksum")
	errMalformed = errors.New("a block cannot be decoded")
)

//nolint:gochecknoglobals // a constant
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(id uint64, at int, b []byte) uint32 {
	return crc32.Update(uint32(ribbon.Mix(id<<32^uint64(at))), castagnoli, b)
}

// AppendSection appends an uncompressed section to the content of the extent with the given ID.
func AppendSection(to []byte, id uint64, content []byte) []byte {
	return appendSection(to, id, content, uncompressed)
}

// AppendCompressed is like AppendSection, for content that s2.Encode has returned.
func AppendCompressed(to []byte, id uint64, content []byte) []byte {
	return appendSection(to, id, content, compressed)
}

// CompressionPays reports whether content of some size is better stored in its compressed form.
func CompressionPays(size, compressedSize int) bool { return compressedSize <= size-size/minSaving }

func appendSection(to []byte, id uint64, content []byte, encoding byte) []byte {
	at := len(to)
	to = append(append(to, content...), encoding)
	return binary.LittleEndian.AppendUint32(to, checksum(id, at, to[at:]))
}

// OpenSection verifies the section at an offset of an extent, and returns its content.
func OpenSection(id uint64, at int, section []byte) []byte {
	end := len(section) - TrailerSize
	if binary.LittleEndian.Uint32(section[end+1:]) != checksum(id, at, section[:end+1]) {
		panic(errChecksum)
	}
	if section[end] == uncompressed {
		return section[:end:end]
	}
	content, err := s2.Decode(nil, section[:end])
	codec.Must(err)
	return content
}
