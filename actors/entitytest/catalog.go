package entitytest

import (
	"context"
	"fmt"
	"log/slog"

	"writ/actors/entity"
	"writ/internal/api/query"
	"writ/internal/format"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// newCatalog answers lists and streams of changes.
func (w *World) newCatalog(registry *entity.Registry) *query.Service {
	return query.New(query.Config{
		Registry: registry, Logger: slog.New(logHandler{journal: w.journal}),
		ClusterID: func() string { return nodeName }, Map: func() sharding.Map { return sharding.Unsplit(1) }, Format: func() uint32 { return format.Max },
		Replica: func(uint32) query.Replica { return query.Replica{Store: w.store, Leadership: w.node.Load().leadership} },
		Route: func(ctx context.Context, req *nodev1.SearchRequest, local query.Search) (*nodev1.SearchResponse, error) {
			return reach(ctx, w, fmt.Sprint("search ", req), func(*node) (*nodev1.SearchResponse, error) { return local(ctx, req) })
		},
	})
}

// buildIndexes fills new indexes during a term. A program without any is spared the builder's
// look in every virtual minute.
func (w *World) buildIndexes(n *node) {
	for def := range n.registry.All() {
		if len(def.Indexes()) > 0 {
			go w.newCatalog(n.registry).Run(n.leadership.Context())
			return
		}
	}
}
