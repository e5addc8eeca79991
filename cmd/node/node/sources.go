package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/entity"
	"writ/actors/source"
	"writ/internal/admin/guarantee"
	"writ/internal/api/gateway"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/sharding"
)

func (n *Node) openSources(metrics *prometheus.Registry) {
	limits := n.cfg.Limits.Entities
	n.sources = source.New(source.Config{
		Registry: n.registry, Service: n.entities, Forwarder: n.router, Window: guarantee.WindowOf, Secrets: n.secrets, Logger: n.log,
		Limits: source.Limits{Message: min(limits.Command, limits.Event), ID: limits.Name, Rows: limits.Rows},
		Meta:   n.currentMeta,
		Leads: func(ref entity.Ref) bool {
			p, shards := n.parts(), n.table.Shards()
			if p == nil || shards == 0 {
				return false
			}
			r := p.host.Replica(sharding.Locate(shards, ref))
			return r != nil && r.Leadership() != nil
		},
	})
	metrics.MustRegister(n.sources.Collector())
	sourcev1.RegisterSourceServiceServer(n.server.Registrar(), &sourceService{node: n})
}

type sourceService struct {
	sourcev1.UnimplementedSourceServiceServer
	node *Node
}

// Status implements SourceService.
func (s *sourceService) Status(ctx context.Context, req *sourcev1.StatusRequest) (*sourcev1.StatusResponse, error) {
	res, err := s.node.sources.Status(ctx, req)
	return res, gateway.ToStatus(err)
}
