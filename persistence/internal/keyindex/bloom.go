package keyindex

import "github.com/bits-and-blooms/bloom/v3"

// These constants size the Bloom filters of plain (not packed) shard files. A filter uses about 15 bits per
// key, and has one false positive per thousand absent keys. Each false positive costs a lookup in the file.
// The rate must be this low because a new key is tested against many filters, whose false positives add up:
// every key generation has a filter, and each filter grows by adding further ones as layers.
const (
	minBloomKeys = 1 << 12
	bloomRate    = 0.001
	bloomHashes  = 7
	// BloomBytesPerKey is the approximate memory that the filters of a plain file need per live key.
	BloomBytesPerKey = 2
)

// AddToBloom adds a key to the Bloom filter of its generation. A new filter is sized for the number of keys
// in the previous generation, so that it does not have to grow under steady load.
func (gs Generations) AddToBloom(g *Generation, tuple []byte) {
	if len(g.seen.layers) == 0 {
		if i, _ := gs.Find(g.Number); i > 0 {
			g.seen.reserve(gs[i-1].Keys * 5 / 4)
		}
	}
	g.seen.add(tuple)
}

// ReserveBloom sizes the generation's Bloom filter for the given number of keys.
func (g *Generation) ReserveBloom(keys uint64) { g.seen.reserve(keys) }

// FindByBloom calls get for each generation whose Bloom filter may hold a key, and returns the first
// result that is not nil.
func (gs Generations) FindByBloom(tuple []byte, get func(generation uint64) []byte) []byte {
	bits := bloomBits(tuple)
	for _, g := range gs {
		if !g.seen.mayHold(bits) {
			continue
		}
		if record := get(g.Number); record != nil {
			return record
		}
	}
	return nil
}

// DropBlooms frees the Bloom filters. A packed file does not need them.
func (gs Generations) DropBlooms() {
	for _, g := range gs {
		g.seen = bloomFilter{}
	}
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
