package activation

import (
	"log/slog"
	"slices"
	"time"

	"writ/actors/internal/config"
	"writ/base/model"
	"writ/base/problem"
	"writ/base/textutil"
	writv1 "writ/proto/writ/v1"
)

// WatchHandlers logs and counts the handlers that have not returned within Config.Patience.
func (n *Node) WatchHandlers(now time.Time) {
	for _, one := range n.running.Hanging(now, n.cfg.Patience) {
		text := "a handler has not returned: its entity is blocked until it does"
		if one.Shard == nil {
			text = "a handler has not returned: it is a query, and blocks only its caller"
		}
		n.cfg.Logger.Error(text, one.Attrs()...)
		n.cfg.Metrics.Add(config.HandlersHung, "", 1)
	}
}

// HungHandlers lists the kinds that have handlers which WatchHandlers has logged, and which still run.
func (n *Node) HungHandlers() (list []*writv1.Problem) {
	byKind := map[string][]runningHandler[*Shard]{}
	for _, one := range n.running.Select(func(h runningHandler[*Shard]) bool { return h.logged }) {
		byKind[one.Ref.Kind] = append(byKind[one.Ref.Kind], one)
	}
	for kind, hung := range byKind {
		oldest := slices.MinFunc(hung, func(a, b runningHandler[*Shard]) int { return a.Since.Compare(b.Since) })
		list = append(list, problem.New(problem.HandlersHung, &writv1.Subject{Node: n.cfg.Node, Kind: kind},
			"%s of kind %q did not return. The oldest has been handling %s for %s for %v",
			textutil.Count(len(hung), "handler"), kind, oldest.Message, oldest.Ref, time.Since(oldest.Since).Round(time.Second)))
	}
	return list
}

// HungHandler returns the message of the handler that blocks an entity, or "", and for how long it has run.
func (n *Node) HungHandler(ref model.Ref) (message string, since time.Duration) {
	hung := n.running.Select(func(h runningHandler[*Shard]) bool { return h.logged && h.Shard != nil && h.Ref == ref })
	if len(hung) == 0 {
		return "", 0
	}
	return hung[0].Message, time.Since(hung[0].Since)
}

// LogAbandoned logs the handlers that are still running in a shard that is being dropped.
func (n *Node) LogAbandoned(s *Shard) {
	for _, one := range n.running.Select(func(h runningHandler[*Shard]) bool { return h.Shard == s }) {
		n.cfg.Logger.Error("a shard is dropped without waiting for a handler that has not returned",
			append(one.Attrs(), slog.Uint64("shard", uint64(s.Number)))...)
	}
}
