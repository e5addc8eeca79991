package activation

import (
	"log/slog"
	"time"

	"writ/actors/internal/ports"
)

// WatchHandlers logs and counts the handlers that have not returned within Config.Patience.
func (n *Node) WatchHandlers(now time.Time) {
	for _, one := range n.running.Hanging(now, n.cfg.Patience) {
		text := "a handler has not returned: its entity is blocked until it does"
		if one.Shard == nil {
			text = "a handler has not returned: it is a query, and blocks only its caller"
		}
		n.cfg.Logger.Error(text, one.Attrs()...)
		n.cfg.Metrics.Add(ports.HandlersHung, "", 1)
	}
}

// LogAbandoned logs the handlers that are still running in a shard that is being dropped.
func (n *Node) LogAbandoned(s *Shard) {
	for _, one := range n.running.Of(s) {
		n.cfg.Logger.Error("a shard is dropped without waiting for a handler that has not returned",
			append(one.Attrs(), slog.Uint64("shard", uint64(s.Number)))...)
	}
}
