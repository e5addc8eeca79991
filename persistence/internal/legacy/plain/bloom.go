package plain

import (
	"maps"
	"sync"

	"github.com/bits-and-blooms/bloom/v3"
)

// These constants size the Bloom filters. A filter uses about 15 bits per
// key, and has one false positive per thousand absent keys. Each false positive costs a lookup in the file.
// The rate must be this low because a new key is tested against many filters, whose false positives add up:
// every key generation has a filter, and each filter grows by adding further ones as layers.
const (
	minBloomKeys = 1 << 12
	bloomRate    = 0.001
	bloomHashes  = 7
	// bloomBytesPerKey is the approximate memory that the filters of a plain file need per live key.
	bloomBytesPerKey = 2
)

// Filters holds a Bloom filter for each key generation of a file. It is safe for concurrent use.
type Filters struct {
	mu          sync.RWMutex
	generations map[uint64]*bloomFilter
}

// add adds a key to the filter of generation n. A new filter is sized for the expected number of keys.
func (f *Filters) add(n uint64, tuple []byte, expected uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.generations == nil {
		f.generations = map[uint64]*bloomFilter{}
	}
	if f.generations[n] == nil {
		f.generations[n] = &bloomFilter{}
		f.generations[n].reserve(expected)
	}
	f.generations[n].add(tuple)
}

// candidates returns the generations, from the oldest given one on, that may hold a key. At most one does, so their
// order does not matter.
func (f *Filters) candidates(oldest uint64, tuple []byte) (numbers []uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	bits := bloomBits(tuple)
	for n, filter := range f.generations {
		if n >= oldest && filter.mayHold(bits) {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

func (f *Filters) dropThrough(expired uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.generations, func(n uint64, _ *bloomFilter) bool { return n <= expired })
}

// bloomFilter rules out most keys that a generation does not hold. It grows by adding layers, each
// twice as large as the previous one.
type bloomFilter struct {
	layers []*bloom.BloomFilter
	free   uint64 // number of keys that the last layer can still take
	last   uint64 // capacity of the last layer, in keys
}

// reserve grows the filter by one layer, which is sized for the given number of keys.
func (f *bloomFilter) reserve(keys uint64) {
	f.last = max(keys, minBloomKeys)
	f.free = f.last
	bits, _ := bloom.EstimateParameters(uint(f.last), bloomRate)
	f.layers = append(f.layers, bloom.New(bits, bloomHashes))
}

func (f *bloomFilter) add(key []byte) {
	if f.free == 0 {
		f.reserve(2 * f.last)
	}
	f.free--
	f.layers[len(f.layers)-1].Add(key)
}

// bloomBits returns the bit positions of a key. They are the same for every filter.
func bloomBits(key []byte) []uint64 { return bloom.Locations(key, bloomHashes) }

// mayHold returns false only if the key was never added.
func (f *bloomFilter) mayHold(bits []uint64) bool {
	for _, layer := range f.layers {
		if layer.TestLocations(bits) {
			return true
		}
	}
	return false
}
