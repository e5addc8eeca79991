package layout

import (
	"math"
	"testing"

	"writ/persistence/internal/codec"
)

func TestGenerations(t *testing.T) {
	t.Parallel()
	const width = 60
	for expires, want := range map[int64]uint64{-1: 0, 0: 0, 1: 1, 59: 1, 60: 1, 61: 2, math.MaxInt64: math.MaxInt64/width + 1} {
		n := codec.GenerationOf(expires, width)
		if n != want {
			t.Errorf("generation of %d is %d, want %d", expires, n, want)
		}
		if end := codec.GenerationEnd(n, width); end < expires {
			t.Errorf("generation %d ends at %d, before its key at %d", n, end, expires)
		}
	}
	var gs Generations
	for _, n := range []uint64{5, 1, 9, 5, 3} {
		gs.At(n).Keys++
	}
	if len(gs) != 4 || gs[2].Number != 5 || gs[2].Keys != 2 || gs.Through(4) != 2 || gs.Through(5) != 3 || gs.Through(0) != 0 || gs.Through(99) != 4 {
		t.Errorf("%v", gs)
	}
}
