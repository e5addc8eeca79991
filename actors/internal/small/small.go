// Package small provides containers that allocate nothing while they are small. Most activations handle
// one command and emit to one lane, and a Go map for that would cost more than the activation itself.
package small

import (
	"iter"
	"maps"
)

// Queue is a FIFO queue that holds two items inline. It must not be copied after its first use.
type Queue[T any] struct {
	items  []T
	front  int
	inline [2]T
}

// maxKeptCapacity is the capacity above which an empty queue gives its memory back.
const maxKeptCapacity = 256

// Len returns the number of items.
func (q *Queue[T]) Len() int { return len(q.items) - q.front }

// Push appends an item.
func (q *Queue[T]) Push(item T) {
	switch {
	case q.items == nil:
		q.items = q.inline[:0]
	case len(q.items) == cap(q.items) && 2*q.front >= len(q.items):
		n := copy(q.items, q.items[q.front:])
		clear(q.items[n:])
		q.items, q.front = q.items[:n], 0
	}
	outgrown := len(q.items) == cap(q.items)
	q.items = append(q.items, item)
	if outgrown {
		clear(q.inline[:])
	}
}

// PushFront adds an item before all others.
func (q *Queue[T]) PushFront(item T) {
	if q.front > 0 {
		q.front--
	} else {
		q.Push(item)
		copy(q.items[1:], q.items)
	}
	q.items[q.front] = item
}

// Peek returns a copy of the oldest items, at most limit of them.
func (q *Queue[T]) Peek(limit int) []T {
	return append([]T(nil), q.items[q.front:][:min(limit, q.Len())]...)
}

// Pop removes and returns the oldest item. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	var zero T
	item := q.items[q.front]
	q.items[q.front] = zero
	q.front++
	if q.front == len(q.items) {
		q.items, q.front = q.items[:0], 0
		if cap(q.items) > maxKeptCapacity {
			q.items = nil
		}
	}
	return item
}

// Map is a map that holds one pair inline. The zero value is empty.
type Map[K comparable, V any] struct {
	key   K
	value V
	used  bool
	rest  map[K]V
}

// Lookup returns the value of a key, and whether the key is present.
func (m *Map[K, V]) Lookup(key K) (V, bool) {
	if m.used && m.key == key {
		return m.value, true
	}
	value, ok := m.rest[key]
	return value, ok
}

// Get returns the value of a key, or the zero value if the key is absent.
func (m *Map[K, V]) Get(key K) V {
	value, _ := m.Lookup(key)
	return value
}

// Set adds or replaces a pair.
func (m *Map[K, V]) Set(key K, value V) {
	if _, inRest := m.rest[key]; !inRest && (!m.used || m.key == key) {
		m.key, m.value, m.used = key, value, true
		return
	}
	if m.rest == nil {
		m.rest = map[K]V{}
	}
	m.rest[key] = value
}

// Delete removes a key, if it is present.
func (m *Map[K, V]) Delete(key K) {
	if m.used && m.key == key {
		*m = Map[K, V]{rest: m.rest}
		return
	}
	delete(m.rest, key)
}

// Clear empties the map and releases its memory.
func (m *Map[K, V]) Clear() { *m = Map[K, V]{} }

// Len returns the number of pairs.
func (m *Map[K, V]) Len() int {
	if m.used {
		return len(m.rest) + 1
	}
	return len(m.rest)
}

// Values yields the values in no particular order. The caller may delete pairs during the iteration.
func (m *Map[K, V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		if !m.used || yield(m.value) {
			maps.Values(m.rest)(yield)
		}
	}
}

// Shift removes and returns the first element of a slice that is used as a queue.
func Shift[T any](queue *[]T) T {
	q := *queue
	first := q[0]
	clear(q[:1])
	*queue = q[1:]
	if len(q) == 1 {
		*queue = q[:0] // keep the capacity
	}
	return first
}
