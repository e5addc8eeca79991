// Package running tracks the handlers that are running on a node, so that one that hangs can be identified.
package running

import (
	"log/slog"
	"sync"
	"time"

	"writ/actors/entity"
)

// Handler describes a handler that is running. S identifies a shard.
type Handler[S comparable] struct {
	Shard   S // zero for a query
	Ref     entity.Ref
	Message string // the full name of the message's type
	Since   time.Time
	logged  bool
}

// Set holds the running handlers. Its zero value is ready, and it is safe for concurrent use.
type Set[S comparable] struct {
	mu   sync.Mutex
	runs map[*Handler[S]]struct{}
}

// Begin records that a handler has started. The caller must pass the result to End when the handler returns.
func (h *Set[S]) Begin(shard S, ref entity.Ref, message string) *Handler[S] {
	one := &Handler[S]{Shard: shard, Ref: ref, Message: message, Since: time.Now()}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.runs == nil {
		h.runs = map[*Handler[S]]struct{}{}
	}
	h.runs[one] = struct{}{}
	return one
}

// End removes a handler that has returned.
func (h *Set[S]) End(one *Handler[S]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.runs, one)
}

// Hanging returns the handlers that have run for at least timeout. It returns each of them only once.
func (h *Set[S]) Hanging(now time.Time, timeout time.Duration) (list []*Handler[S]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for one := range h.runs {
		if !one.logged && now.Sub(one.Since) >= timeout {
			one.logged = true
			list = append(list, one)
		}
	}
	return list
}

// Of returns the handlers that are running in a shard.
func (h *Set[S]) Of(shard S) (list []*Handler[S]) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for one := range h.runs {
		if one.Shard == shard {
			list = append(list, one)
		}
	}
	return list
}

// Attrs describes the handler in a log line.
func (h *Handler[S]) Attrs() []any {
	return []any{
		slog.String("entity", h.Ref.String()), slog.String("message", h.Message),
		slog.Duration("for", time.Since(h.Since).Round(time.Millisecond)),
	}
}
