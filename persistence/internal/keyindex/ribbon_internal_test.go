package keyindex

import (
	"math/rand/v2"
	"testing"
)

func randomSegment(random *rand.Rand, entries int) (s segment) {
	for range entries {
		s = s.with(runEntry{hash: random.Uint64()})
	}
	return s
}

// A filter that missed a hash of its segment would let a command run twice.
func TestRibbonHoldsItsHashes(t *testing.T) {
	t.Parallel()
	const seed = 1
	random := rand.New(rand.NewPCG(seed, 0))
	for entries := 1; entries <= segmentEntries; entries++ {
		s := randomSegment(random, entries)
		for range entries / 8 { // keys may share a hash
			copy(s[random.IntN(entries)*entrySize:], s[:entrySize])
		}
		// Hashes that all select the same rows have more equations than unknowns.
		crowded := func(hash uint64) probe { return probe{place: 1<<32 - 1, rows: hash | 1} }
		for _, probeOf := range []func(uint64) probe{probeOf, secondProbeOf, crowded} {
			f := newRibbon(s, probeOf)
			for i := range entries {
				if !f.mayHold(probeOf(s.at(i).hash)) {
					t.Fatalf("seed %d: the filter of %d entries lacks entry %d", seed, entries, i)
				}
			}
		}
	}
}

func TestRibbonPassesFewOtherHashes(t *testing.T) {
	t.Parallel()
	const seed, filters, tries = 1, 200, 1 << filterColumns
	random := rand.New(rand.NewPCG(seed, 0))
	for _, entries := range []int{1, bandEntries, segmentEntries / 2, segmentEntries} {
		passed, both := 0, 0
		for range filters {
			s := randomSegment(random, entries)
			first, second := newRibbon(s, probeOf), newRibbon(s, secondProbeOf)
			for range tries {
				if hash := random.Uint64(); first.mayHold(probeOf(hash)) {
					passed++
					if second.mayHold(secondProbeOf(hash)) {
						both++
					}
				}
			}
		}
		t.Logf("seed %d, %d entries: %d of %d hashes pass a filter, and %d both", seed, entries, passed, filters*tries, both)
		if passed > filters*3/2 || both > 2 {
			t.Errorf("want about %d and 0", filters)
		}
	}
}
