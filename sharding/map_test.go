package sharding_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"writ/sharding"
)

func TestMapAfterRandomSplits(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		initial := 1 + random.Uint32N(12)
		m, tree := sharding.Unsplit(initial), sharding.Tree(initial)
		for range 40 {
			parent := m.Shards()[random.IntN(m.Len())]
			low, high := tree.Children(parent)
			whole, first, second := tree.Range(parent), tree.Range(low), tree.Range(high)
			if first.First != whole.First || first.Last+1 != second.First || second.Last != whole.Last {
				t.Fatalf("seed %d: %s splits into %s and %s", seed, whole, first, second)
			}
			m = m.Split(parent)
			if m.Has(parent) || !m.Has(low) || !m.Has(high) {
				t.Fatalf("seed %d: after the split of %d the shards are %v", seed, parent, m.Shards())
			}
			for _, child := range []uint32{low, high} {
				if got, ok := tree.Parent(child); !ok || got != parent || !tree.Covers(parent, child) || tree.Covers(child, parent) {
					t.Fatalf("seed %d: %d is not the parent of %d", seed, parent, child)
				}
			}
		}
		shuffled := slices.Clone(m.Shards())
		random.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		rebuilt, err := sharding.NewMap(initial, shuffled)
		if err != nil || !slices.Equal(rebuilt.Shards(), m.Shards()) {
			t.Fatalf("seed %d: NewMap gives %v, %v; want %v", seed, rebuilt.Shards(), err, m.Shards())
		}
		for _, shard := range m.Shards() {
			r := tree.Range(shard)
			for _, hash := range []uint64{r.First, r.Last} {
				if m.LocateHash(hash) != shard || rebuilt.LocateHash(hash) != shard || tree.At(tree.Depth(shard), hash) != shard {
					t.Fatalf("seed %d: hash %x is not located in shard %d", seed, hash, shard)
				}
			}
		}
	}
}

func TestUnsplitMapKeepsTheRanges(t *testing.T) {
	for n := uint32(1); n < 20; n++ {
		for shard, want := range sharding.Split(n) {
			if got := sharding.Unsplit(n).Tree().Range(uint32(shard)); got != want {
				t.Errorf("shard %d of %d owns %s, want %s", shard, n, got, want)
			}
		}
	}
}

func TestNewMapRefusesGapsAndOverlaps(t *testing.T) {
	for _, c := range []struct {
		shards []uint32
		want   string
	}{
		{nil, "needs shards"},
		{[]uint32{0}, "no shard owns the hashes 8000000000000000-ffffffffffffffff"},
		{[]uint32{3, 1}, "no shard owns the hashes 0000000000000000-3fffffffffffffff"},
		{[]uint32{0, 1, 2}, "shards 0 and 2 overlap"},
		{[]uint32{0, 1, 1}, "shards 1 and 1 overlap"},
		{[]uint32{0, 1 << 31}, "above the maximum"},
	} {
		if _, err := sharding.NewMap(2, c.shards); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("NewMap(2, %v): %v, want %q", c.shards, err, c.want)
		}
	}
}
