package keyindex

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// The guess must never change the result, however the hashes are spread.
func TestFirstSegmentAgreesWithAFullSearch(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	for range 500 {
		r, hot, hotShare := &run{}, random.Uint64(), random.IntN(3)
		for range random.IntN(40) {
			fence := random.Uint64()
			if random.IntN(3) < hotShare {
				fence = hot + random.Uint64N(3)
			}
			r.fences = append(r.fences, fence)
		}
		slices.Sort(r.fences)
		for _, fence := range append([]uint64{0, hot}, r.fences...) {
			for _, hash := range []uint64{fence - 1, fence, fence + 1, random.Uint64()} {
				want, _ := slices.BinarySearch(r.fences, hash)
				if got := r.firstSegment(hash); got != max(want-1, 0) {
					t.Fatalf("hash %x begins in segment %d of %x, want %d", hash, got, r.fences, max(want-1, 0))
				}
			}
		}
	}
}
