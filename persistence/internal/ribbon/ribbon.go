// Package ribbon implements the homogeneous Ribbon filter (Dillinger and Walzer, "Ribbon filter: practically
// smaller than Bloom and Xor", 2021), which rules out most hashes that are not in a fixed set.
//
// A filter is a matrix of bits. A hash selects some rows out of 64 consecutive ones, and passes the filter if the
// XOR of the selected rows is zero. The matrix is computed so that every hash in the set passes. Any other hash
// passes by chance, with a probability of 1 in 8,192. A Bloom filter of the same size has far more false positives.
//
// Filters are stored in files, so their encoding must not change.
package ribbon

import (
	"encoding/binary"
	"math/bits"
)

// The matrix is stored in bands of 64 rows, with one little-endian word per column.
const (
	filterColumns = 13
	bandRows      = 64
	// BandBytes is the size of one band.
	BandBytes = filterColumns * 8
)

// Filter is an encoded filter.
type Filter []byte

// Size returns the size of a filter with one band for every perBand hashes. That number must be below 64, because
// an overfull band matches every hash. There is an extra band at the end, because the rows that a hash selects
// can extend into the next band.
func Size(hashes, perBand int) int { return ((hashes+perBand-1)/perBand + 1) * BandBytes }

// Probe describes which rows of a filter a hash selects. It works for filters of any size.
type Probe struct {
	place uint64 // position of the first row, as a fraction of 2^32
	rows  uint64 // one bit for the first row and each following one
}

// ProbeOf returns the probe of a hash.
func ProbeOf(hash uint64) Probe {
	mixed := Mix(hash)
	return Probe{mixed >> 32, Mix(mixed) | 1}
}

// Mix is the finalizer of SplitMix64.
func Mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func (p Probe) firstRow(f Filter) uint64 {
	return p.place * uint64(len(f)/BandBytes-1) * bandRows >> 32
}

// Build returns the filter for at least one hash. Each hash gives one equation over the rows of the matrix, and
// Gaussian elimination solves these equations.
func Build(hashes, perBand int, probe func(i int) Probe) Filter {
	f := make(Filter, Size(hashes, perBand))
	equations := make([]uint64, len(f)/BandBytes*bandRows) // indexed by their first row
	for i := range hashes {
		p := probe(i)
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
	for row := len(f)/BandBytes*bandRows - 1; row >= 0; row-- {
		equation, free := equations[row], uint64(0)
		if equation == 0 { // the row is unconstrained: fill it pseudorandomly, since zeros would match every hash
			free = Mix(uint64(row) + 1)
		}
		for c, later := range &columns {
			later <<= 1
			columns[c] = later | (uint64(bits.OnesCount64(later&equation))^free>>c)&1
		}
		if row%bandRows == 0 {
			for c, word := range &columns {
				binary.LittleEndian.PutUint64(f[row/bandRows*BandBytes+8*c:], word)
			}
		}
	}
	return f
}

// MayHold tests a hash, given as its probe, against the filter. It returns true for every hash that the
// filter was built from, and rarely for any other.
func (f Filter) MayHold(p Probe) bool {
	first := p.firstRow(f)
	bands := (*[2 * BandBytes]byte)(f[first/bandRows*BandBytes:])
	low, high := p.rows<<(first%bandRows), p.rows>>(bandRows-first%bandRows)
	sums := 0
	for c := range filterColumns {
		sums |= bits.OnesCount64(binary.LittleEndian.Uint64(bands[8*c:])&low ^ binary.LittleEndian.Uint64(bands[BandBytes+8*c:])&high)
		// Any column with odd parity rules the hash out, but test for that early only once, after column 4.
		// With a single, well-predicted branch, the CPU can start to load the next filter while this one is
		// still arriving from memory.
		if c == 4 && sums&1 != 0 {
			return false
		}
	}
	return sums&1 == 0
}
