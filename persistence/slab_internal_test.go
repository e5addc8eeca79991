package persistence

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// A slab keeps what is overwritten or forgotten. The level must go on counting it, or a hot
// entity could fill the memory without causing a flush.
func TestLevelCountsWhatItsSlabsHold(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	l, want := newLevel(), map[string][]byte{}
	for step := range 20_000 {
		n := random.IntN(50)
		key := fmt.Sprint(n, strings.Repeat("k", n*n/4))
		value := bytes.Repeat([]byte{byte(step)}, random.IntN(maxInSlab+100))
		switch it, ok := l.get(stateBucket, key); {
		case !ok:
			l.put(stateBucket, key, item{value: value})
			want[key] = bytes.Clone(value)
		case random.IntN(4) == 0:
			l.forget(stateBucket, key)
			delete(want, key)
		default:
			l.change(stateBucket, key, it, value, 0)
			want[key] = bytes.Clone(value)
		}
		if l.bytes < int64(l.slabs.taken) {
			t.Fatalf("step %d: the level counts %d bytes, its slabs hold %d", step, l.bytes, l.slabs.taken)
		}
	}
	for key, value := range want {
		it, ok := l.get(stateBucket, key)
		if !ok || it.value == nil || !bytes.Equal(it.value, value) {
			t.Fatalf("key %q: found %v, want %x", key, it, value)
		}
		_ = append(it.value, "must not reach a neighbor"...)
	}
}

// Events that are confirmed before the flush must not add up.
func TestLevelKeepsNothingOfConfirmedRows(t *testing.T) {
	t.Parallel()
	l := newLevel()
	for n := range 1000 {
		l.put(outboxBucket, fmt.Sprint(n), item{value: []byte("row"), fresh: true})
		l.forget(outboxBucket, fmt.Sprint(n))
	}
	if l.bytes != 0 || l.slabs.taken != 0 {
		t.Errorf("the level counts %d bytes, and its slabs hold %d", l.bytes, l.slabs.taken)
	}
}
