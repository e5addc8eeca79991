package actors

import (
	"iter"
	"maps"
)

// Containers that allocate nothing while they are small. Most activations handle one
// command and emit to one lane; a Go map for that costs more than the activation itself.

// fifo is a queue. It must not be copied after its first use.
type fifo[T any] struct {
	items  []T
	head   int
	inline [2]T
}

// fifoKept is the capacity above which an empty queue gives its memory back.
const fifoKept = 256

func (q *fifo[T]) len() int { return len(q.items) - q.head }

func (q *fifo[T]) push(item T) {
	switch {
	case q.items == nil:
		q.items = q.inline[:0]
	case len(q.items) == cap(q.items) && 2*q.head >= len(q.items):
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	outgrown := len(q.items) == cap(q.items)
	q.items = append(q.items, item)
	if outgrown {
		clear(q.inline[:])
	}
}

// pop takes the oldest item of a queue that is not empty.
func (q *fifo[T]) pop() T {
	var zero T
	item := q.items[q.head]
	q.items[q.head] = zero
	q.head++
	if q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
		if cap(q.items) > fifoKept {
			q.items = nil
		}
	}
	return item
}

// smallMap is a map that holds one pair inline. The zero value is empty.
type smallMap[K comparable, V any] struct {
	key   K
	value V
	used  bool
	rest  map[K]V
}

func (m *smallMap[K, V]) lookup(key K) (V, bool) {
	if m.used && m.key == key {
		return m.value, true
	}
	value, ok := m.rest[key]
	return value, ok
}

// get returns the zero value for a key that is absent.
func (m *smallMap[K, V]) get(key K) V {
	value, _ := m.lookup(key)
	return value
}

func (m *smallMap[K, V]) set(key K, value V) {
	if _, inRest := m.rest[key]; !inRest && (!m.used || m.key == key) {
		m.key, m.value, m.used = key, value, true
		return
	}
	if m.rest == nil {
		m.rest = map[K]V{}
	}
	m.rest[key] = value
}

func (m *smallMap[K, V]) delete(key K) {
	if m.used && m.key == key {
		*m = smallMap[K, V]{rest: m.rest}
		return
	}
	delete(m.rest, key)
}

// clear empties the map and releases its memory.
func (m *smallMap[K, V]) clear() { *m = smallMap[K, V]{} }

func (m *smallMap[K, V]) len() int {
	if m.used {
		return len(m.rest) + 1
	}
	return len(m.rest)
}

// values yields in no particular order. Pairs may be deleted meanwhile.
func (m *smallMap[K, V]) values() iter.Seq[V] {
	return func(yield func(V) bool) {
		if !m.used || yield(m.value) {
			maps.Values(m.rest)(yield)
		}
	}
}
