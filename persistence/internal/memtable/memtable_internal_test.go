package memtable

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"writ/persistence/internal/codec"
)

// Lookups, scans and snapshots agree with a plain map, however they interleave with writes.
func TestMemtableAgreesWithAMap(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	check := func(m *memtable, want map[string]*Item) {
		keys, items := m.sorted().KeyValues()
		if !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
			t.Errorf("the tree has %d keys, want %d", len(keys), len(want))
		}
		for i, key := range keys {
			if items[i] != want[key] || m.get(key) != want[key] {
				t.Errorf("key %q does not have its latest item", key)
			}
		}
	}
	for _, b := range []codec.Bucket{codec.StateBucket, codec.OutboxBucket} {
		l, want := NewLevel(), map[string]*Item{}
		m := &l.memtables[b]
		var readers sync.WaitGroup
		for step := range 10_000 {
			key, it := fmt.Sprint(random.IntN(500)), &Item{}
			if random.IntN(4) == 0 {
				it = nil
			}
			if m.get(key) != want[key] || m.set(key, it) != want[key] {
				t.Fatalf("bucket %v, step %d: key %q does not have its latest item", b, step, key)
			}
			want[key] = it
			if it == nil {
				delete(want, key)
			}
			switch random.IntN(400) {
			case 0:
				check(m, want)
			case 1: // a snapshot is read while writes go on
				snapshot, then := l.Snapshot(), maps.Clone(want)
				readers.Go(func() { check(&snapshot.memtables[b], then) })
			}
		}
		for range 2 { // as the flusher and a reader share a frozen level
			readers.Go(func() { check(m, want) })
		}
		readers.Wait()
	}
}

func TestMemtableTellsKeysOfOneHashApart(t *testing.T) {
	t.Parallel()
	first, second := &Item{}, &Item{}
	m := memtable{writes: []keyedItem{{"a", first, 0}, {"b", second, 1}, {"c", first, 2}, {"c", nil, 3}}}
	for key, want := range map[string]*Item{"a": first, "b": second, "c": nil, "d": nil} {
		if got := m.find(key, 4); got != want {
			t.Errorf("key %q has the item %p, want %p", key, got, want)
		}
	}
}
