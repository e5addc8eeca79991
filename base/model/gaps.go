package model

import (
	"slices"
	"sort"
)

// gaps holds ranges of keys that have no entries, as the start and the end of each range, in order. Searches
// jump over them, instead of visiting each key that a handler has deleted.
type gaps []string

// rank counts the bounds that are not above a key. The result is odd if the key lies in a gap.
func (g *gaps) rank(key string) int {
	return sort.Search(len(*g), func(i int) bool { return (*g)[i] > key })
}

func (g *gaps) add(from, to string) {
	i, _ := slices.BinarySearch(*g, from)
	j, bounds := g.rank(to), make([]string, 0, 2)
	if i%2 == 0 {
		bounds = append(bounds, from)
	}
	if j%2 == 0 {
		bounds = append(bounds, to)
	}
	*g = slices.Replace(*g, i, j, bounds...)
}

// fill notes that a key has an entry.
func (g *gaps) fill(key string) {
	if i := g.rank(key); i%2 == 1 {
		*g = slices.Insert(*g, i, key, key+"\x00")
	}
}

// after moves the start of a search past the gap in which it lies.
func (g *gaps) after(from string) string {
	if i := g.rank(from); i%2 == 1 {
		return (*g)[i]
	}
	return from
}
