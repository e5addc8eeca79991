package table

import (
	"encoding/binary"
	"sort"
)

// A block holds entries in key order, then the offsets of its restart points, and then their number. An entry is:
//
//	bytes shared with the previous key, size of the rest, size of the value × 4 + kind (uvarints), rest, value
//
// An entry at a restart point shares nothing, so a search can begin there.
const (
	restartEntries = 16
	offsetSize     = 4
	kindBits       = 2
	// maxEntryOverhead bounds what an entry adds to a block besides its key and value.
	maxEntryOverhead = 3*binary.MaxVarintLen32 + offsetSize
)

type blockBuilder struct {
	entries, restarts, lastKey []byte
	count                      int
}

func (b *blockBuilder) add(key, value []byte, kind Kind) {
	shared := 0
	if b.count%restartEntries == 0 {
		b.restarts = binary.LittleEndian.AppendUint32(b.restarts, uint32(len(b.entries)))
	} else {
		shared = commonPrefix(b.lastKey, key)
	}
	b.entries = binary.AppendUvarint(b.entries, uint64(shared))
	b.entries = binary.AppendUvarint(b.entries, uint64(len(key)-shared))
	b.entries = binary.AppendUvarint(b.entries, uint64(len(value))<<kindBits|uint64(kind))
	b.entries = append(append(b.entries, key[shared:]...), value...)
	b.lastKey = append(b.lastKey[:0], key...)
	b.count++
}

func (b *blockBuilder) size() int { return len(b.entries) + len(b.restarts) + offsetSize }

// finish returns the block, which is valid until the next call of add, and begins another one.
func (b *blockBuilder) finish() []byte {
	block := append(b.entries, b.restarts...)
	block = binary.LittleEndian.AppendUint32(block, uint32(len(b.restarts)/offsetSize))
	b.entries = block[:0]
	b.restarts = b.restarts[:0]
	b.count = 0
	return block
}

func commonPrefix(a, b []byte) (n int) {
	limit := min(len(a), len(b))
	for n+8 <= limit && binary.LittleEndian.Uint64(a[n:]) == binary.LittleEndian.Uint64(b[n:]) {
		n += 8
	}
	for n < limit && a[n] == b[n] {
		n++
	}
	return n
}

// Entry is a key with its value. The key is valid until its iterator moves, and the value for ever.
type Entry struct {
	Key, Value []byte
	Kind       Kind
}

// blockIterator reads the entries of a block.
type blockIterator struct {
	Entry
	entries, restarts []byte
	next              int // offset of the next entry
}

// open puts the iterator before the first entry of a block.
func (it *blockIterator) open(block []byte) {
	end := len(block) - offsetSize
	start := end - offsetSize*int(binary.LittleEndian.Uint32(block[end:]))
	it.entries = block[:start:start]
	it.restarts = block[start:end]
	it.next = 0
}

// decode returns the parts of the entry at an offset.
func (it *blockIterator) decode(at int) (shared int, rest, value []byte, kind Kind, end int) {
	var numbers [3]uint64
	for i := range numbers {
		if b := it.entries[at]; b < 0x80 {
			numbers[i] = uint64(b)
			at++
			continue
		}
		number, n := binary.Uvarint(it.entries[at:])
		if n <= 0 || number>>kindBits > uint64(len(it.entries)) {
			panic(errMalformed)
		}
		numbers[i] = number
		at += n
	}
	valueAt := at + int(numbers[1])
	end = valueAt + int(numbers[2]>>kindBits)
	return int(numbers[0]), it.entries[at:valueAt], it.entries[valueAt:end:end], Kind(numbers[2] % (1 << kindBits)), end
}

// advance moves to the next entry, and reports whether there is one.
func (it *blockIterator) advance() bool {
	if it.next == len(it.entries) {
		return false
	}
	var shared int
	var rest []byte
	shared, rest, it.Value, it.Kind, it.next = it.decode(it.next)
	it.Key = append(it.Key[:shared], rest...)
	return true
}

func (it *blockIterator) restart(i int) int {
	return int(binary.LittleEndian.Uint32(it.restarts[i*offsetSize:]))
}

// seek moves to the first entry at or after a key, and reports whether there is one.
func (it *blockIterator) seek(key string) bool {
	// Count the restart points after the first one whose keys are not too high.
	passed := sort.Search(len(it.restarts)/offsetSize-1, func(i int) bool {
		_, whole, _, _, _ := it.decode(it.restart(i + 1))
		return string(whole) > key
	})
	for it.next = it.restart(passed); it.advance(); {
		if string(it.Key) >= key {
			return true
		}
	}
	return false
}
