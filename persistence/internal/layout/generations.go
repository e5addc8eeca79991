package layout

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
		headers[g.Number] = &recordv1.Generation{Keys: g.Keys, Hash: g.Hash, AcceptedLast: g.AcceptedLast}
	}
	return headers
}
