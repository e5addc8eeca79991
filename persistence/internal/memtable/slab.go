package memtable

import "strings"

// slabs allocate a level's keys, values and items in large pieces. They all live until the flush,
// through many garbage collections, and as separate objects they would be most of the collector's
// work. Nothing in a slab is freed or overwritten before the level is dropped.
type slabs struct {
	keys   strings.Builder
	values []byte
	items  []Item
	// taken is the bytes of all keys and values so far. Slabs grow with it, so that a quiet shard
	// needs little memory.
	taken int
}

const (
	// maxInSlab is the size above which a key or value is allocated by itself.
	maxInSlab = 512
	maxSlab   = 32 << 10
)

func (s *slabs) nextSize() int { return min(max(s.taken/4, maxInSlab), maxSlab) }

// key returns an equal string.
func (s *slabs) key(key string) string {
	if len(key) > maxInSlab {
		return key
	}
	if s.keys.Cap()-s.keys.Len() < len(key) {
		s.keys.Reset()
		s.keys.Grow(s.nextSize())
	}
	s.taken += len(key)
	s.keys.WriteString(key)
	return s.keys.String()[s.keys.Len()-len(key):]
}

// value returns equal bytes. The result is not nil unless value is.
func (s *slabs) value(value []byte) []byte {
	if len(value) == 0 || len(value) > maxInSlab {
		return value
	}
	if cap(s.values)-len(s.values) < len(value) {
		s.values = make([]byte, 0, s.nextSize())
	}
	s.taken += len(value)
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
