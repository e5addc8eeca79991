package delay

import "slices"

// Fair is a queue in which flows take turns, and each flow keeps its order. A path names a flow, for example
// a tenant and a kind: the tenants then take turns, and the kinds of a tenant share its turns. All paths in one
// queue must have the same length. An empty flow uses no memory.
//
// The zero value is an empty queue. It is not safe for concurrent use.
type Fair[T any] struct {
	name  string
	size  int
	items []T // only at the end of a path
	flows map[string]*Fair[T]
	turns []*Fair[T] // the values of flows, the next one first
}

// Len returns the number of items whose paths begin with the given names.
func (q *Fair[T]) Len(path ...string) int {
	for _, name := range path {
		q = q.flows[name]
		if q == nil {
			return 0
		}
	}
	return q.size
}

// Ahead estimates how many items leave the queue until a flow is empty, for [Bound.Admits]. It is 0 for an
// empty flow, so the backlog of other flows never keeps a flow out.
func (q *Fair[T]) Ahead(path ...string) int {
	if len(path) == 0 {
		return q.size
	}
	flow := q.flows[path[0]]
	if flow == nil {
		return 0
	}
	return min(flow.Ahead(path[1:]...)*len(q.turns), q.size)
}

// Push adds an item to the end of its flow.
func (q *Fair[T]) Push(item T, path ...string) {
	q.size++
	if len(path) == 0 {
		q.items = append(q.items, item)
		return
	}
	flow := q.flows[path[0]]
	if flow == nil {
		if q.flows == nil {
			q.flows = map[string]*Fair[T]{}
		}
		flow = &Fair[T]{name: path[0]}
		q.flows[flow.name], q.turns = flow, append(q.turns, flow)
	}
	flow.Push(item, path[1:]...)
}

// Peek returns the item that [Fair.Pop] would remove.
func (q *Fair[T]) Peek() (item T, ok bool) {
	if q.size == 0 {
		return item, false
	}
	for len(q.turns) > 0 {
		q = q.turns[0]
	}
	return q.items[0], true
}

// Pop removes the oldest item of the flow whose turn it is. It reports false if the queue is empty.
func (q *Fair[T]) Pop() (item T, ok bool) {
	if q.size == 0 {
		return item, false
	}
	q.size--
	if len(q.turns) == 0 {
		return shift(&q.items), true
	}
	flow := shift(&q.turns)
	item, _ = flow.Pop()
	if flow.size > 0 {
		q.turns = append(q.turns, flow)
	} else {
		delete(q.flows, flow.name)
	}
	return item, true
}

// DeleteFunc calls del once for each item, and removes those for which it returns true.
func (q *Fair[T]) DeleteFunc(del func(T) bool) {
	q.items = slices.DeleteFunc(q.items, del)
	q.size = len(q.items)
	q.turns = slices.DeleteFunc(q.turns, func(flow *Fair[T]) bool {
		flow.DeleteFunc(del)
		q.size += flow.size
		if flow.size == 0 {
			delete(q.flows, flow.name)
		}
		return flow.size == 0
	})
}

// shift removes the first element of a slice, and returns it.
func shift[T any](s *[]T) T {
	first := (*s)[0]
	clear((*s)[:1])
	*s = (*s)[1:]
	return first
}
