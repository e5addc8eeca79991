package server

import (
	"context"
	"slices"

	"writ/internal/admin/guarantee"
	"writ/internal/localnode"
)

// brokenLinks collects what all nodes report about their links to each other.
func (s *Server) brokenLinks(ctx context.Context, p *localnode.Parts) (reasons []string) {
	ctx, cancel := context.WithTimeout(ctx, reportWait)
	defer cancel()
	views, _ := (&guaranteeService{node: s}).others(ctx, p)
	for _, view := range append(views, s.Watcher.View()) {
		for _, pre := range view.GetPreconditions() {
			if pre.GetName() == guarantee.NodesConnected {
				reasons = append(reasons, pre.GetReasons()...)
			}
		}
	}
	slices.Sort(reasons)
	return reasons
}
