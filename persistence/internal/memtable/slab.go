package memtable

import (
	"slices"
	"strings"
)

// slabs allocates keys, values and items from large buffers, called slabs. It serves one Level, which holds
// the writes between two flushes. All this data lives until it is flushed, and as separate objects it would
// cause most of the garbage collector's work. Nothing in a slab is freed or overwritten before the Level is
// dropped.
type slabs struct {
	keys   strings.Builder
	values []byte
	items  []Item
	// copiedBytes is the total size of the keys and values that have been copied into slabs. The size of a new
	// slab is proportional to it, so that a quiet shard needs little memory.
	copiedBytes int
}

const (
	// MaxInSlab is the size of the largest key or value that is copied into a slab (a large shared buffer).
	MaxInSlab = 512
	maxSlab   = 32 << 10
)

func (s *slabs) nextSize() int { return min(max(s.copiedBytes/4, MaxInSlab), maxSlab) }

// key copies a key. The copy is in a slab, unless it is large.
func (s *slabs) key(key string) string {
	if len(key) > MaxInSlab {
		return strings.Clone(key)
	}
	if s.keys.Cap()-s.keys.Len() < len(key) {
		s.keys.Reset()
		s.keys.Grow(s.nextSize())
	}
	s.copiedBytes += len(key)
	s.keys.WriteString(key)
	return s.keys.String()[s.keys.Len()-len(key):]
}

// value returns a copy of its argument that is stored in a slab. A large, empty or nil argument is returned
// unchanged.
func (s *slabs) value(value []byte) []byte {
	if len(value) == 0 || len(value) > MaxInSlab {
		return slices.Clip(value)
	}
	if cap(s.values)-len(s.values) < len(value) {
		s.values = make([]byte, 0, s.nextSize())
	}
	s.copiedBytes += len(value)
	s.values = append(s.values, value...)
	end := len(s.values)
	return s.values[end-len(value) : end : end]
}

func (s *slabs) item(it Item) *Item {
	if len(s.items) == cap(s.items) {
		s.items = make([]Item, 0, s.nextSize()/itemOverhead)
	}
	s.items = append(s.items, it)
	return &s.items[len(s.items)-1]
}
