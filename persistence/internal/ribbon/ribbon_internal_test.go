package ribbon

import (
	"math/rand/v2"
	"testing"
)

func randomHashes(random *rand.Rand, n int) []uint64 {
	hashes := make([]uint64, n)
	for i := range hashes {
		hashes[i] = random.Uint64()
	}
	return hashes
}

// A filter that missed one of its hashes would let a command run twice.
func TestFilterHoldsItsHashes(t *testing.T) {
	t.Parallel()
	const seed = 1
	random := rand.New(rand.NewPCG(seed, 0))
	// Hashes that all select the same rows have more equations than unknowns.
	crowded := func(hash uint64) Probe { return Probe{place: 1<<32 - 1, rows: hash | 1} }
	for n := 1; n <= 20_000; n += 1 + n/100 {
		hashes := randomHashes(random, n)
		for range n / 8 { // keys may share a hash
			hashes[random.IntN(n)] = hashes[0]
		}
		for _, probeOf := range []func(uint64) Probe{ProbeOf, crowded} {
			f := Build(n, 60, func(i int) Probe { return probeOf(hashes[i]) })
			for i, hash := range hashes {
				if !f.MayHold(probeOf(hash)) {
					t.Fatalf("seed %d: the filter of %d hashes lacks hash %d", seed, n, i)
				}
			}
		}
	}
}

func TestFilterPassesFewOtherHashes(t *testing.T) {
	t.Parallel()
	const seed, filters, tries = 1, 200, 1 << filterColumns
	random := rand.New(rand.NewPCG(seed, 0))
	for _, c := range []struct{ hashes, perBand int }{{1, 60}, {60, 60}, {960, 60}, {960, 57}, {16_384, 57}} {
		passed := 0
		for range filters {
			hashes := randomHashes(random, c.hashes)
			f := Build(c.hashes, c.perBand, func(i int) Probe { return ProbeOf(hashes[i]) })
			for range tries {
				if f.MayHold(ProbeOf(random.Uint64())) {
					passed++
				}
			}
		}
		t.Logf("seed %d, %+v: %d of %d hashes pass", seed, c, passed, filters*tries)
		if passed > filters*3/2 {
			t.Errorf("want about %d", filters)
		}
	}
}
