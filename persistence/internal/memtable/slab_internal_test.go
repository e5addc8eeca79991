package memtable

import (
	"bytes"
	"fmt"
	"math/rand/v2"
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
		switch it, ok := l.Get(codec.StateBucket, key); {
		case !ok:
			l.Put(codec.StateBucket, key, Item{Value: value})
			want[key] = bytes.Clone(value)
		case random.IntN(4) == 0:
			l.Forget(codec.StateBucket, key)
			delete(want, key)
		default:
			l.Change(codec.StateBucket, key, it, value, 0)
			want[key] = bytes.Clone(value)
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
