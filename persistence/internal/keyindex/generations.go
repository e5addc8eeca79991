// Package keyindex stores a shard's idempotency keys with their outcomes, and finds them again.
//
// Keys are grouped into generations by the time at which they expire. In a packed file, each
// generation has its own bbolt bucket. Outcomes are appended to it in compressed blocks (outcomes.go),
// and indexed by sorted runs of key hashes (runs.go). Each run has filters (ribbon.go), so that a new
// key rarely needs a read of the file. Plain files use in-memory Bloom filters instead (bloom.go).
//
// Like bbolt, the readers of this package panic if the file is corrupt. Callers must recover.
package keyindex

import (
	"cmp"
	"slices"

	recordv1 "writ/proto/writ/record/v1"
)

// Generation summarizes the idempotency keys that expire within one interval of log time. It covers both
// flushed and unflushed keys. All intervals have the same width, and that of generation n ends at the log
// time n * width.
type Generation struct {
	Number       uint64
	Keys         uint64
	Hash         uint64 // sum of the hashes of its pairs
	AcceptedLast int64
	seen         bloomFilter // used only while the file is plain
}

// Header returns the generation's summary as it is stored in a plain file.
func (g *Generation) Header() *recordv1.Generation {
	return &recordv1.Generation{Keys: g.Keys, Hash: g.Hash, AcceptedLast: g.AcceptedLast}
}

// Generations lists the live generations in ascending order.
type Generations []*Generation

// Find returns the position of generation n, and whether it exists.
func (gs Generations) Find(n uint64) (int, bool) {
	return slices.BinarySearchFunc(gs, n, func(g *Generation, n uint64) int { return cmp.Compare(g.Number, n) })
}

// At returns generation n, and creates it if necessary.
func (gs *Generations) At(n uint64) *Generation {
	i, ok := gs.Find(n)
	if !ok {
		*gs = slices.Insert(*gs, i, &Generation{Number: n})
	}
	return (*gs)[i]
}

// Through counts the generations up to and including generation n.
func (gs Generations) Through(n uint64) int {
	i, ok := gs.Find(n)
	if ok {
		i++
	}
	return i
}

// Headers returns a copy of each generation's summary, by number.
func (gs Generations) Headers() map[uint64]*recordv1.Generation {
	headers := make(map[uint64]*recordv1.Generation, len(gs))
	for _, g := range gs {
		headers[g.Number] = g.Header()
	}
	return headers
}
