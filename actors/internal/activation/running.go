package activation

import (
	"log/slog"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/actors/internal/ports"
)

// runningHandler describes a handler that is running.
type runningHandler struct {
	shard   *Shard // nil for a query
	ref     entity.Ref
	message string // the full name of the message's type
	since   time.Time
	logged  bool
}

// runningHandlers tracks all handlers that are running on a node, so that one that hangs can be identified.
// It is safe for concurrent use.
type runningHandlers struct {
	mu   sync.Mutex
	runs map[*runningHandler]struct{}
}

func (h *runningHandlers) begin(s *Shard, ref entity.Ref, message string) *runningHandler {
	one := &runningHandler{shard: s, ref: ref, message: message, since: time.Now()}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.runs == nil {
		h.runs = map[*runningHandler]struct{}{}
	}
	h.runs[one] = struct{}{}
	return one
}

func (h *runningHandlers) end(one *runningHandler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.runs, one)
}

// hanging returns the handlers that have run for at least timeout. It returns each of them only once.
func (h *runningHandlers) hanging(now time.Time, timeout time.Duration) (list []*runningHandler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for one := range h.runs {
		if !one.logged && now.Sub(one.since) >= timeout {
			one.logged = true
			list = append(list, one)
		}
	}
	return list
}

// of returns the handlers that are running in a shard.
func (h *runningHandlers) of(s *Shard) (list []*runningHandler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for one := range h.runs {
		if one.shard == s {
			list = append(list, one)
		}
	}
	return list
}

func (h *runningHandler) attrs() []any {
	return []any{
		slog.String("entity", h.ref.String()), slog.String("message", h.message), slog.Duration("for",
			time.Since(h.since).Round(time.Millisecond)),
	}
}

// WatchHandlers logs and counts the handlers that have not returned within Config.Patience.
func (n *Node) WatchHandlers(now time.Time) {
	for _, one := range n.running.hanging(now, n.cfg.Patience) {
		text := "a handler has not returned: its entity is blocked until it does"
		if one.shard == nil {
			text = "a handler has not returned: it is a query, and blocks only its caller"
		}
		n.cfg.Logger.Error(text, one.attrs()...)
		n.cfg.Metrics.Add(ports.HandlersHung, "", 1)
	}
}

// LogAbandoned logs the handlers that are still running in a shard that is being dropped.
func (n *Node) LogAbandoned(s *Shard) {
	for _, one := range n.running.of(s) {
		n.cfg.Logger.Error("a shard is dropped without waiting for a handler that has not returned",
			append(one.attrs(), slog.Uint64("shard", uint64(s.Number)))...)
	}
}
