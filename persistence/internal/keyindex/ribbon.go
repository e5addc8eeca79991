package keyindex

import (
	"encoding/binary"
	"math/bits"
)

// A segment's filter is a homogeneous Ribbon filter (Dillinger and Walzer, "Ribbon filter:
// practically smaller than Bloom and Xor", 2021). It is a matrix of bits with a row per slot. A
// hash selects some of 64 consecutive rows, and the matrix is chosen so that they add up to zero
// (by exclusive or) for every hash of the segment. For any other hash, each column does so by
// chance, so one in 2^filterColumns passes: far fewer than with a Bloom filter of the same size.
//
// The matrix is stored in bands of 64 rows, with one little-endian word per column.
const (
	filterColumns = 13
	bandRows      = 64
	bandBytes     = filterColumns * 8
	// bandEntries leaves spare rows. With fewer, crowded bands pass every hash.
	bandEntries = 60
	// maxBands are those of a full segment. No selection begins in the last band.
	maxBands = segmentEntries/bandEntries + 1
)

type ribbon []byte

func filterSize(entries int) int { return ((entries+bandEntries-1)/bandEntries + 1) * bandBytes }

// probe is the rows that a hash selects in any filter.
type probe struct {
	place uint64 // of the first row, as a fraction of 2^32
	rows  uint64 // a bit for it and each following one
}

func probeOf(hash uint64) probe {
	mixed := mix(hash)
	return probe{mixed >> 32, mix(mixed) | 1}
}

func secondProbeOf(hash uint64) probe { return probeOf(^hash) }

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (p probe) firstRow(f ribbon) uint64 {
	return p.place * uint64(len(f)/bandBytes-1) * bandRows >> 32
}

// newRibbon solves the equations of a segment's hashes by Gaussian elimination.
func newRibbon(s segment, probeOf func(hash uint64) probe) ribbon {
	f := make(ribbon, filterSize(s.len()))
	var equations [maxBands * bandRows]uint64 // by their first row
	for i := range s.len() {
		p := probeOf(s.at(i).hash)
		first, events := p.firstRow(f), p.rows
		for events != 0 && equations[first] != 0 {
			events ^= equations[first]
			if events != 0 {
				skip := bits.TrailingZeros64(events)
				first, events = first+uint64(skip), events>>skip
			}
		}
		if events != 0 { // otherwise the other equations imply this one
			equations[first] = events
		}
	}
	var columns [filterColumns]uint64 // the 64 rows that were solved last
	for event := len(f)/bandBytes*bandRows - 1; event >= 0; event-- {
		equation, free := equations[event], uint64(0)
		if equation == 0 { // any value will do, but zeros would pass every hash
			free = mix(uint64(event) + 1)
		}
		for c, later := range &columns {
			later <<= 1
			columns[c] = later | (uint64(bits.OnesCount64(later&equation))^free>>c)&1
		}
		if event%bandRows == 0 {
			for c, word := range &columns {
				binary.LittleEndian.PutUint64(f[event/bandRows*bandBytes+8*c:], word)
			}
		}
	}
	return f
}

// mayHold is true for every hash of the filter's segment.
func (f ribbon) mayHold(p probe) bool {
	first := p.firstRow(f)
	bands := (*[2 * bandBytes]byte)(f[first/bandRows*bandBytes:])
	low, high := p.rows<<(first%bandRows), p.rows>>(bandRows-first%bandRows)
	sums := 0
	for c := range filterColumns {
		sums |= bits.OnesCount64(binary.LittleEndian.Uint64(bands[8*c:])&low ^ binary.LittleEndian.Uint64(bands[bandBytes+8*c:])&high)
		// One well-predicted branch lets the CPU fetch the next filter while it waits for this one.
		if c == 4 && sums&1 != 0 {
			return false
		}
	}
	return sums&1 == 0
}
