package keyindex

import (
	"encoding/binary"
	"math/bits"
)

// Each segment of a sorted run of key hashes has a homogeneous Ribbon filter (Dillinger and Walzer, "Ribbon
// filter: practically smaller than Bloom and Xor", 2021). The filter is a matrix of bits. A hash selects some
// rows out of 64 consecutive ones, and passes the filter if the XOR of the selected rows is zero. The matrix
// is computed so that every hash in the segment passes. Any other hash passes by chance, with a probability
// of 1 in 2^filterColumns. A Bloom filter of the same size has far more false positives.
//
// The matrix is stored in bands of 64 rows, with one little-endian word per column.
const (
	filterColumns = 13
	bandRows      = 64
	bandBytes     = filterColumns * 8
	// bandEntries is the number of hashes per band. A filter has one band (64 rows of its matrix) for every
	// bandEntries hashes that it holds. The number is below 64, because an overfull band would match every
	// hash.
	bandEntries = 60
	// maxBands is the number of bands (groups of 64 rows) in the largest filter, which holds segmentEntries
	// hashes. It includes an extra band at the end, because the rows that a hash selects can extend into the
	// next band.
	maxBands = segmentEntries/bandEntries + 1
)

type ribbon []byte

func filterSize(entries int) int { return ((entries+bandEntries-1)/bandEntries + 1) * bandBytes }

// probe describes which rows of a ribbon filter's bit matrix a hash selects. It is computed once per hash,
// and works for filters of any size.
type probe struct {
	place uint64 // position of the first row, as a fraction of 2^32
	rows  uint64 // one bit for the first row and each following one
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

// newRibbon builds the filter for the hashes in a segment. Each hash gives one equation over the rows of the
// filter's matrix, and Gaussian elimination solves these equations.
func newRibbon(s segment, probeOf func(hash uint64) probe) ribbon {
	f := make(ribbon, filterSize(s.len()))
	var equations [maxBands * bandRows]uint64 // indexed by their first row
	for i := range s.len() {
		p := probeOf(s.at(i).hash)
		first, rows := p.firstRow(f), p.rows
		for rows != 0 && equations[first] != 0 {
			rows ^= equations[first]
			if rows != 0 {
				skip := bits.TrailingZeros64(rows)
				first, rows = first+uint64(skip), rows>>skip
			}
		}
		if rows != 0 { // otherwise the other equations imply this one
			equations[first] = rows
		}
	}
	var columns [filterColumns]uint64 // the 64 rows that were solved last
	for row := len(f)/bandBytes*bandRows - 1; row >= 0; row-- {
		equation, free := equations[row], uint64(0)
		if equation == 0 { // the row is unconstrained: fill it pseudorandomly, since zeros would match every hash
			free = mix(uint64(row) + 1)
		}
		for c, later := range &columns {
			later <<= 1
			columns[c] = later | (uint64(bits.OnesCount64(later&equation))^free>>c)&1
		}
		if row%bandRows == 0 {
			for c, word := range &columns {
				binary.LittleEndian.PutUint64(f[row/bandRows*bandBytes+8*c:], word)
			}
		}
	}
	return f
}

// mayHold tests a hash, given as its probe, against the filter. It returns true for every hash that the
// filter was built from, and rarely for any other.
func (f ribbon) mayHold(p probe) bool {
	first := p.firstRow(f)
	bands := (*[2 * bandBytes]byte)(f[first/bandRows*bandBytes:])
	low, high := p.rows<<(first%bandRows), p.rows>>(bandRows-first%bandRows)
	sums := 0
	for c := range filterColumns {
		sums |= bits.OnesCount64(binary.LittleEndian.Uint64(bands[8*c:])&low ^ binary.LittleEndian.Uint64(bands[bandBytes+8*c:])&high)
		// Any column with odd parity rules the hash out, but test for that early only once, after column 4.
		// With a single, well-predicted branch, the CPU can start to load the next filter while this one is
		// still arriving from memory.
		if c == 4 && sums&1 != 0 {
			return false
		}
	}
	return sums&1 == 0
}
