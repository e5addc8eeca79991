package model

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// countedEntries counts the searches in a table.
type countedEntries struct {
	changedEntries
	searches int
}

func (c *countedEntries) First(from, to string) (*Entry, error) {
	c.searches++
	return c.changedEntries.First(from, to)
}

func runOver(n int) (*Run, *countedEntries) {
	r, stored := NewRun(Ref{}, Ref{}, time.Time{}), &countedEntries{}
	for i := range n {
		stored.set(&Entry{Key: fmt.Sprintf("%04d", i), Type: "T"})
	}
	r.SetTables(stored)
	return r, stored
}

func TestTakingTheFirstEntryIsLinear(t *testing.T) {
	t.Parallel()
	const n = 2000
	r, stored := runOver(n)
	for i := range n {
		if i%2 == 1 { // as in an order book
			r.SetEntry(&Entry{Key: "0000", Type: "T"})
		}
		e, _ := r.FirstEntry("", EntriesEnd)
		r.SetEntry(&Entry{Key: e.Key})
	}
	if stored.searches > 4*n {
		t.Errorf("%d entries took %d searches", n, stored.searches)
	}
}

func TestGapsHideNoEntry(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		draw := rand.New(rand.NewPCG(seed, 0))
		key := func() string { return fmt.Sprintf("%04d", draw.IntN(30)) }
		r, stored := runOver(20)
		want := slices.Clone(stored.changedEntries)
		for range 300 {
			change := &Entry{Key: key(), Type: []string{"", "", "T"}[draw.IntN(3)]}
			r.SetEntry(change)
			want.set(change)
			from, to := key(), key()
			got, _ := r.FirstEntry(from, to)
			if first, _ := FirstOver(&want, nil, from, to); got != first {
				t.Fatalf("seed %d: the first from %s to %s is %v, want %v", seed, from, to, got, first)
			}
		}
	}
}
