package node

import (
	"context"
	"maps"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/sink"
	"writ/connectors/all"
	adminserver "writ/internal/admin/server"
	"writ/internal/api/gateway"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

func (n *Node) openSinks(registry *prometheus.Registry) {
	known := all.Connectors()
	maps.Copy(known, n.cfg.Connectors)
	metrics := newSinkMetrics(n)
	n.sinks = sink.NewSet(sink.Config{
		Node: n.cfg.ID, Registry: n.registry, Connectors: known, Secrets: n.secrets,
		State: n.currentMeta, Clock: n.cfg.Clock, Count: metrics.count,
	})
	registry.MustRegister(metrics, metrics.replays, metrics.duplicates)
}

// currentMeta is the meta group's state, or nil if this node's may be from before its start.
func (n *Node) currentMeta() *nodev1.MetaState {
	p := n.parts()
	if p == nil {
		return nil
	}
	if !p.current.Load() {
		if ready, _ := p.meta.Ready(); !ready {
			return nil
		}
		p.current.Store(true)
	}
	return p.meta.State()
}

// SettleCall implements AdminService.
func (a *admin) SettleCall(ctx context.Context, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	if a.node.table.Shards() == 0 {
		return nil, gateway.ToStatus(a.node.errNotFormed())
	}
	shard := sharding.Locate(a.node.table.Shards(), persistence.RefOf(req.GetEntity()))
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.SettleCall)
	}
	return &nodev1.SettleCallResponse{}, gateway.ToStatus(p.runtime.SettleCall(ctx, shard, req))
}

// CountCalls implements AdminService.
func (a *admin) CountCalls(ctx context.Context, req *nodev1.CountCallsRequest) (*nodev1.CountCallsResponse, error) {
	store, err := a.storeIfLeading(ctx, req.GetShard())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if store == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.CountCalls)
	}
	res, err := adminserver.CountCalls(ctx, store, a.node.sinks)
	return res, gateway.ToStatus(err)
}
