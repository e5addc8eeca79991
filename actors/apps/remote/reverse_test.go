package remote

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"writ/base/model"
)

// sortedKeys is a table named "t".
type sortedKeys []string

func (keys sortedKeys) First(from, to string) (*model.Entry, error) {
	if i, _ := slices.BinarySearch(keys, from); i < len(keys) && keys[i] < to {
		return &model.Entry{Key: keys[i]}, nil
	}
	return nil, nil
}

func TestLastPagesCoverATableBackwards(t *testing.T) {
	for seed := range uint64(50) {
		r, keys := rand.New(rand.NewPCG(seed, 0)), sortedKeys{}
		prefix := "t\x00" + strings.Repeat("p", r.IntN(2)*r.IntN(40))
		for range r.IntN(200) {
			key := []byte(prefix)
			for range r.IntN(6) {
				key = append(key, "\x00\x01ab\xff"[r.IntN(5)])
			}
			keys = append(keys, string(key))
		}
		slices.Sort(keys)
		keys = slices.Compact(keys)
		var got sortedKeys
		for to, size := "", 1+r.IntN(2000); ; {
			p, err := readLastPage(keys, "t", to, size)
			if err != nil || p.to != to || len(p.entries) == 0 && p.from != "" || len(p.entries) > 1 && p.size > size+len(prefix)+100 {
				t.Fatalf("seed %d: the page before %q is %+v, error %v", seed, to, p, err)
			}
			for _, e := range slices.Backward(p.entries) {
				got = append(got, e.Key)
			}
			if to = p.from; to == "" {
				break
			}
		}
		if slices.Reverse(got); !slices.Equal(got, keys) {
			t.Fatalf("seed %d: got %q, want %q", seed, got, keys)
		}
	}
}
