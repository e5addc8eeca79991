package persistence

import (
	"math"
	"slices"

	recordv1 "writ/proto/writ/record/v1"
)

// generation is a slice of log time and the idempotency keys that may be
// forgotten at its end. Generation n ends at n × width; a key belongs to the
// generation in which it expires, so all its keys have expired when it ends.
// Forgetting a generation drops a whole bucket of the file.
type generation struct {
	number       uint64
	keys         uint64
	hash         uint64 // sum over its pairs
	acceptedLast int64
	seen         filter // only while the file is plain
}

func (g *generation) head() *recordv1.Generation {
	return &recordv1.Generation{Keys: g.keys, Hash: g.hash, AcceptedLast: g.acceptedLast}
}

// generationOf is the generation of a key that expires at the given log time.
func generationOf(expiresAt, width int64) uint64 {
	if expiresAt <= 0 {
		return 0
	}
	n := uint64(expiresAt) / uint64(width)
	if uint64(expiresAt)%uint64(width) > 0 {
		n++
	}
	return n
}

// generationEnd is the log time at which a generation has passed.
func generationEnd(n uint64, width int64) int64 {
	if n > uint64(math.MaxInt64/width) {
		return math.MaxInt64
	}
	return int64(n) * width
}

// generations are the live generations in ascending order.
type generations []*generation

func (gs generations) find(n uint64) (int, bool) {
	return slices.BinarySearchFunc(gs, n, func(g *generation, n uint64) int {
		switch {
		case g.number < n:
			return -1
		case g.number > n:
			return 1
		}
		return 0
	})
}

// at returns generation n, made if it is not there.
func (gs *generations) at(n uint64) *generation {
	i, ok := gs.find(n)
	if !ok {
		*gs = slices.Insert(*gs, i, &generation{number: n})
	}
	return (*gs)[i]
}

// through is the number of generations up to and including n.
func (gs generations) through(n uint64) int {
	i, ok := gs.find(n)
	if ok {
		i++
	}
	return i
}

// findKey is the KeyRecord of an idempotency key in any live generation, nil if there is none.
func (v *view) findKey(gs generations, tuple []byte) []byte {
	switch {
	case len(gs) == 0:
		return nil
	case !v.file.packed:
		return v.plainKey(gs, tuple)
	}
	for _, l := range [...]*level{v.active, v.frozen} {
		if l == nil {
			continue
		}
		for _, n := range l.generations {
			if n < gs[0].number {
				continue
			}
			v.key = append(appendNumber(v.key[:0], n), tuple...)
			if it, ok := l.get(idemBucket, string(v.key)); ok {
				return it.value
			}
		}
	}
	return v.storedKey(gs[0].number, tuple)
}

func idemKeyOf(generation uint64, tuple []byte) string {
	key := appendNumber(make([]byte, 0, numberSize+len(tuple)), generation)
	return string(append(key, tuple...))
}
