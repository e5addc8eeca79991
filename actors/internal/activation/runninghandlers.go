package activation

import (
	"log/slog"
	"sync"
	"time"

	"writ/base/model"
)

// runningHandler describes a handler that is running. S identifies a shard.
type runningHandler[S comparable] struct {
	Shard   S // zero for a query
	Ref     model.Ref
	Message string // the full name of the message's type
	Since   time.Time
	logged  bool
}

// runningHandlers holds the running handlers. Its zero value is ready, and it is safe for concurrent use.
type runningHandlers[S comparable] struct {
	mu   sync.Mutex
	runs []runningHandler[S] // an element whose Since is zero is unused
	free []int               // the positions of the unused elements
}

// Begin records that a handler has started. The caller must pass the result to End when the handler returns.
func (h *runningHandlers[S]) Begin(shard S, ref model.Ref, message string) (position int) {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.free) == 0 {
		h.free, h.runs = append(h.free, len(h.runs)), append(h.runs, runningHandler[S]{})
	}
	position, h.free = h.free[len(h.free)-1], h.free[:len(h.free)-1]
	h.runs[position] = runningHandler[S]{Shard: shard, Ref: ref, Message: message, Since: now}
	return position
}

// End removes a handler that has returned.
func (h *runningHandlers[S]) End(position int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.runs[position], h.free = runningHandler[S]{}, append(h.free, position)
}

// Hanging returns the handlers that have run for at least timeout. It returns each of them only once.
func (h *runningHandlers[S]) Hanging(now time.Time, timeout time.Duration) (list []runningHandler[S]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, one := range h.runs {
		if !one.Since.IsZero() && !one.logged && now.Sub(one.Since) >= timeout {
			h.runs[i].logged = true
			list = append(list, one)
		}
	}
	return list
}

// Select returns the running handlers for which chosen returns true.
func (h *runningHandlers[S]) Select(chosen func(runningHandler[S]) bool) (list []runningHandler[S]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, one := range h.runs {
		if !one.Since.IsZero() && chosen(one) {
			list = append(list, one)
		}
	}
	return list
}

// Attrs describes the handler in a log line.
func (h *runningHandler[S]) Attrs() []any {
	return []any{
		slog.String("entity", h.Ref.String()), slog.String("message", h.Message),
		slog.Duration("for", time.Since(h.Since).Round(time.Millisecond)),
	}
}
