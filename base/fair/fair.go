// Package fair shares a resource between owners, such as tenants, kinds or apps. A [Queue] decides whose waiting
// work is next. [Allows], [Exceeds] and [Shares] keep part of a pool free for owners that have not asked yet.
package fair

import (
	"container/list"
	"iter"
	"slices"
)

// Queue serves its owners round-robin, and each owner's items in their order of arrival. An owner is a path of
// names, such as a tenant and a kind: the tenants take turns, and so do the kinds within each tenant. All paths in
// one queue must have the same length.
//
// The zero value is empty. A Queue must not be copied, and is not safe for concurrent use.
type Queue[T any] struct {
	name   string
	size   int
	items  []T                  // only at the end of a path
	owners map[string]*Queue[T] // those that have items
	turns  list.List            // the same owners, the next one first
	spare  *Queue[T]            // an emptied owner, kept so that a queue that is often empty allocates little
}

// Len returns the number of items of an owner. A shorter path counts all owners below it.
func (q *Queue[T]) Len(owner ...string) int {
	for _, name := range owner {
		q = q.owners[name]
		if q == nil {
			return 0
		}
	}
	return q.size
}

// Ahead estimates how many items leave the queue until an owner has none left. It is 0 for an owner without
// items, whatever the backlog of the others.
func (q *Queue[T]) Ahead(owner ...string) int {
	if len(owner) == 0 {
		return q.size
	}
	next := q.owners[owner[0]]
	if next == nil {
		return 0
	}
	return min(next.Ahead(owner[1:]...)*len(q.owners), q.size)
}

// Push adds an item behind the other items of its owner.
func (q *Queue[T]) Push(item T, owner ...string) { q.Insert(item, 0, owner...) }

// Trailing returns how many of an owner's last items satisfy a condition.
func (q *Queue[T]) Trailing(condition func(T) bool, owner ...string) (n int) {
	for _, name := range owner {
		q = q.owners[name]
		if q == nil {
			return 0
		}
	}
	for n < len(q.items) && condition(q.items[len(q.items)-1-n]) {
		n++
	}
	return n
}

// Insert is like Push, but passes the given number of the owner's items.
func (q *Queue[T]) Insert(item T, passed int, owner ...string) {
	q.size++
	for _, name := range owner {
		next := q.owners[name]
		if next == nil {
			if q.owners == nil {
				q.owners = map[string]*Queue[T]{}
			}
			next, q.spare = q.spare, nil
			if next == nil {
				next = &Queue[T]{}
			}
			next.name = name
			q.owners[name] = next
			q.turns.PushBack(next)
		}
		q = next
		q.size++
	}
	q.items = slices.Insert(q.items, len(q.items)-passed, item)
}

// Pop removes and returns the next item. It returns false if the queue is empty.
func (q *Queue[T]) Pop() (T, bool) { return q.PopFunc(func(T) bool { return true }) }

// PopFunc is like Pop, but passes over the owners whose oldest item is not ready. They keep their place.
func (q *Queue[T]) PopFunc(ready func(T) bool) (item T, ok bool) {
	if len(q.items) > 0 && ready(q.items[0]) {
		item = q.items[0]
		clear(q.items[:1])
		q.items, q.size = q.items[1:], q.size-1
		return item, true
	}
	for turn := q.turns.Front(); turn != nil; turn = turn.Next() {
		if item, ok := turn.Value.(*Queue[T]).PopFunc(ready); ok {
			q.size--
			q.turns.MoveToBack(turn)
			q.dropIfEmpty(turn)
			return item, true
		}
	}
	return item, false
}

// maxPassed limits the owners that HasReady looks at.
const maxPassed = 32

// HasReady reports whether PopFunc would find an item among the next few owners. Ask it first where thousands of
// owners may wait, and none of them may be ready.
func (q *Queue[T]) HasReady(ready func(T) bool) bool {
	passed := 0
	for item := range q.Oldest {
		if ready(item) {
			return true
		}
		passed++
		if passed == maxPassed {
			break
		}
	}
	return false
}

// DeleteFunc removes the items for which del returns true, and returns their number.
func (q *Queue[T]) DeleteFunc(del func(T) bool) int {
	before := len(q.items)
	q.items = slices.DeleteFunc(q.items, del)
	n := before - len(q.items)
	for turn := q.turns.Front(); turn != nil; {
		next := turn.Next()
		n += turn.Value.(*Queue[T]).DeleteFunc(del)
		q.dropIfEmpty(turn)
		turn = next
	}
	q.size -= n
	return n
}

// Oldest yields the oldest item of each owner.
func (q *Queue[T]) Oldest(yield func(T) bool) {
	if len(q.items) > 0 {
		yield(q.items[0])
		return
	}
	for turn := q.turns.Front(); turn != nil; turn = turn.Next() {
		for item := range turn.Value.(*Queue[T]).Oldest {
			if !yield(item) {
				return
			}
		}
	}
}

// OldestOf yields the oldest item of each owner whose path begins with a name.
func (q *Queue[T]) OldestOf(name string) iter.Seq[T] {
	return func(yield func(T) bool) {
		if owner := q.owners[name]; owner != nil {
			owner.Oldest(yield)
		}
	}
}

func (q *Queue[T]) dropIfEmpty(turn *list.Element) {
	if owner := turn.Value.(*Queue[T]); owner.size == 0 {
		delete(q.owners, owner.name)
		q.turns.Remove(turn)
		q.spare = owner
	}
}
