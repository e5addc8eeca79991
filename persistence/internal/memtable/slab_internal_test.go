package memtable

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"writ/persistence/internal/codec"
)

// A slab keeps what is overwritten or forgotten. The level must go on counting it, or a hot
// entity could fill the memory without causing a flush.
func TestLevelCountsWhatItsSlabsHold(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	l, want := NewLevel(), map[string][]byte{}
	for step := range 20_000 {
		n := random.IntN(50)
		key := fmt.Sprint(n, strings.Repeat("k", n*n/4))
		value := bytes.Repeat([]byte{byte(step)}, random.IntN(MaxInSlab+100))
		buffer := []byte(key)
		switch it, ok := l.Get(codec.StateBucket, key); {
		case !ok:
			l.Put(codec.StateBucket, codec.Borrow(buffer), Item{Value: value})
			want[key] = bytes.Clone(value)
		case random.IntN(4) == 0:
			l.Forget(codec.StateBucket, codec.Borrow(buffer))
			delete(want, key)
		default:
			l.Change(codec.StateBucket, key, it, value, 0)
			want[key] = bytes.Clone(value)
		}
		clear(buffer) // the level must have copied the key
		if got, ok := l.Get(codec.StateBucket, key); ok != (want[key] != nil) {
			t.Fatalf("step %d: key %q: found %v, want %x", step, key, got, want[key])
		}
		if l.bytes < int64(l.slabs.copiedBytes) {
			t.Fatalf("step %d: the level counts %d bytes, its slabs hold %d", step, l.bytes, l.slabs.copiedBytes)
		}
	}
	for key, value := range want {
		it, ok := l.Get(codec.StateBucket, key)
		if !ok || it.Value == nil || !bytes.Equal(it.Value, value) {
			t.Fatalf("key %q: found %v, want %x", key, it, value)
		}
		_ = append(it.Value, "must not reach a neighbor"...)
	}
}

// Events that are confirmed before the flush must not add up.
func TestLevelKeepsNothingOfConfirmedRows(t *testing.T) {
	t.Parallel()
	l := NewLevel()
	for n := range 1000 {
		l.Put(codec.OutboxBucket, fmt.Sprint(n), Item{Value: []byte("row"), Fresh: true})
		l.Forget(codec.OutboxBucket, fmt.Sprint(n))
	}
	if l.bytes != 0 || l.slabs.copiedBytes != 0 {
		t.Errorf("the level counts %d bytes, and its slabs hold %d", l.bytes, l.slabs.copiedBytes)
	}
}

// There are more keys than slots, so a slot often holds the result for another key or bucket.
func TestLevelRecallsOnlyTheKeyThatWasRemembered(t *testing.T) {
	t.Parallel()
	l, buckets := NewLevel(), []codec.Bucket{codec.StateBucket, codec.LanesBucket}
	valueOf := func(b codec.Bucket, n int) []byte {
		return [][]byte{nil, {}, fmt.Append(nil, b, n), make([]byte, maxLookup)}[n%4]
	}
	for n := range 5000 {
		l.Remember(buckets[n%3%2], fmt.Sprint(n), valueOf(buckets[n%3%2], n))
		if _, ok := l.Recall(buckets[n%3%2], fmt.Sprint(n)); ok != (n%4 != 3) {
			t.Fatalf("key %d: recalled: %v", n, ok)
		}
		for _, b := range buckets {
			got, ok := l.Recall(b, fmt.Sprint(n/2))
			if want := valueOf(b, n/2); ok && (b != buckets[n/2%3%2] || !reflect.DeepEqual(got, want)) {
				t.Fatalf("key %d in %v: recalled %q, want %q", n/2, b, got, want)
			}
		}
	}
}
