package syncutil

import (
	"context"
	"sync"
)

// Queue passes work to one goroutine and never blocks the sender. It is unbounded, so its users must limit
// what they add.
type Queue[T any] struct {
	wake  chan struct{}
	mu    sync.Mutex
	items []T
}

// NewQueue returns an empty queue.
func NewQueue[T any]() *Queue[T] { return &Queue[T]{wake: make(chan struct{}, 1)} }

// Put appends items to the queue.
func (q *Queue[T]) Put(items ...T) {
	if len(items) > 0 {
		q.mu.Lock()
		q.items = append(q.items, items...)
		q.mu.Unlock()
		Signal(q.wake)
	}
}

// Take removes and returns all queued items, without waiting.
func (q *Queue[T]) Take() (items []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	items, q.items = q.items, nil
	return items
}

// Batches repeatedly yields all queued items, until the context ends.
func (q *Queue[T]) Batches(ctx context.Context) func(yield func([]T) bool) {
	return func(yield func([]T) bool) {
		for ctx.Err() == nil {
			if items := q.Take(); len(items) > 0 && !yield(items) {
				return
			}
			select {
			case <-q.wake:
			case <-ctx.Done():
			}
		}
	}
}

// Signal sends on a channel of capacity 1, unless a signal is already pending.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
